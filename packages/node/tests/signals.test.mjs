import assert from "node:assert/strict";
import { beforeEach, describe, test } from "node:test";
import { NotGuarded, once, signal, signalExisting, steps, Waiting } from "pushonce";
import { FakeProxy } from "pushonce/testing";
import { writeRoutes } from "./fixture.mjs";
import { assertSignalsAndCancelsArrive } from "./scenarios.mjs";

test("a signal needs a proxy", () => assert.rejects(signal("c", 1, "paid"), NotGuarded));

test("the newest fake gets a signal from outside a run", async () => {
  const [older, fake] = [new FakeProxy(), new FakeProxy()];
  await assert.rejects(steps(fake.deliver()).waitFor("paid", { days: 3 }), Waiting);
  const results = [await signal("c", 1, "paid", 7), await signal("c", 1, "paid", 7), await signal("c", 2, "paid", 9)];
  assert.deepEqual(results, ["sent", "already-sent", "late"]);
  assert.deepEqual(fake.signalled, [{ consumer: "c", key: ["1"], name: "paid", value: 7 }, { consumer: "c", key: ["2"], name: "paid", value: 9 }]);
  assert.deepEqual([await steps(fake.deliver()).waitFor("paid", { days: 3 }), older.signalled], [7, []]);
});

test("a fake gets no signal of a later test", () => assert.rejects(signal("c", 1, "paid"), NotGuarded));

describe("a fake of a hook", () => {
  beforeEach(() => void new FakeProxy());
  test("gets its test's signals", async () => assert.deepEqual([await signal("c", 1, "paid"), await signal("c", 1, "paid")], ["sent", "already-sent"]));
});

test("a fake without a delivery gets no signal of a later test", () => assert.rejects(signal("c", 1, "paid"), NotGuarded));

test("the fake counts no sleep as an attempt", async () => {
  const [fake, runs] = [new FakeProxy(), []];
  for (const hasError of [true, false, true, false]) {
    const step = steps(fake.deliver());
    runs.push(`${step.run.attempt} ${step.run.history}`);
    if (!hasError) await step.sleep("rest", { days: 1 }).catch(() => {});
  }
  assert.deepEqual(runs, ["1 fresh", "2 failed", "2 failed", "3 failed"]);
});

test("only the last wait makes a signal late", async () => {
  const [fake, now] = [new FakeProxy(), { seconds: 0 }];
  assert.equal(await signalExisting("c", 1, "paid", 1), "not-found");
  const step = steps(fake.deliver());
  assert.deepEqual([await step.interimWait("paid", now), await signalExisting("c", 1, "paid", 0), await step.waitFor("paid", now)], [null, "sent", 0]);
  assert.deepEqual([await step.interimWait("other", now), await step.waitFor("other", now), await signal("c", 1, "other")], [null, null, "late"]);
});

test("a signal to the fake is late after its wait's timeout, and after the handler's end", async () => {
  const fake = new FakeProxy();
  await steps(fake.deliver()).waitFor("paid", { seconds: 0 });
  assert.equal(await signal("c", 1, "paid"), "late");
  await once(() => {})(new Request("http://localhost", { method: "POST", headers: fake.deliver() }));
  assert.equal(await signal("c", 1, "approved"), "late");
});

test("the fake's waits don't get a signal to another consumer", async () => {
  const fake = new FakeProxy({ route: "/", routes: writeRoutes('consumer = "orders"\ntimers = true') });
  assert.deepEqual([await signal("trials", 1, "paid", 7), await signal("orders", 1, "paid", 8)], ["sent", "sent"]);
  assert.deepEqual([await steps(fake.deliver()).waitFor("paid", { days: 3 }), fake.signalled.length], [8, 2]);
});

test("a signal without a value is no timeout", async () => {
  for (const [value, expected] of [[undefined, true], [false, false], [{ cents: 1 }, { cents: 1 }]]) {
    const fake = new FakeProxy();
    await assert.rejects(steps(fake.deliver()).waitFor("paid", { days: 3 }), Waiting);
    fake.signal("paid", value);
    assert.deepEqual(await steps(fake.deliver()).waitFor("paid", { days: 3 }), expected);
  }
});

test("the next delivery lets a wait time out", async () => {
  const fake = new FakeProxy();
  await assert.rejects(steps(fake.deliver()).waitFor("paid"), /a wait must be/);
  await assert.rejects(steps(fake.deliver()).waitFor("paid", { days: 3 }), Waiting);
  assert.equal(await steps(fake.deliver()).waitFor("paid", { days: 3 }), null);
  assert.throws(() => fake.signal("paid"), /late/);
});

test("a handler can wait again after a timeout", async () => {
  const fake = new FakeProxy();
  const run = async (step = steps(fake.deliver())) => [await step.waitFor("paid", { days: 1 }), await step.waitFor("paid", { days: 1 })];
  await assert.rejects(run(), Waiting);
  await assert.rejects(run(), Waiting);
  fake.signal("paid", 7);
  assert.deepEqual([await run(), await run()], [[null, 7], [null, 7]]);
});

test("a key has strings and integers", async () => {
  const fake = new FakeProxy();
  const step = steps(fake.deliver());
  assert.equal(await step.signal("trials", ["acme", 42, 7n], "paid"), "sent");
  assert.deepEqual(fake.signalled, [{ consumer: "trials", key: ["acme", "42", "7"], name: "paid", value: null }]);
  for (const key of [undefined, null, 1.5, 2 ** 53, [], ["acme", undefined], {}]) {
    await assert.rejects(step.cancel("trials", key), /a key must be/);
  }
});

test("sleepUntil takes the times of events", async () => {
  for (const write of [(ms) => ms, (ms) => Math.floor(ms / 1000), (ms) => String(ms / 1000), (ms) => new Date(ms).toISOString()]) {
    await steps(new FakeProxy().deliver()).sleepUntil("due", write(Date.now() - 3_600_000));
    await assert.rejects(steps(new FakeProxy().deliver()).sleepUntil("due", write(Date.now() + 3_600_000)), Waiting);
  }
  for (const time of ["2030-01-01T12:00:00", "2030-01-01", "tomorrow", 60, null, undefined]) {
    await assert.rejects(steps(new FakeProxy().deliver()).sleepUntil("due", time), /time zone/);
  }
});

test("a page and a handler signal and cancel through the proxy", (context) => assertSignalsAndCancelsArrive(context, (handler) => handler));

test("a wait whose result is not awaited fails before the next step", async () => {
  const fake = new FakeProxy();
  const handler = once(async ({ step }) => {
    if (step.waitFor("paid", { seconds: 0 }) !== null) await step("thanks", String);
  });
  await assert.rejects(handler(new Request("http://localhost", { method: "POST", headers: fake.deliver() })), /write `await`/);
  assert.deepEqual([fake.ran, fake.outcome], [[], "failed"]);
});
