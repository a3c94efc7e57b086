import assert from "node:assert/strict";
import { after, test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { once, PermanentFailure, StepFailed, steps, Waiting } from "pushonce";
import { FakeProxy, mayFail, rehearse } from "pushonce/testing";
import { startProxy } from "./fixture.mjs";

const proxy = await startProxy();
after(proxy.stop);

class Declined extends Error {}

const CUSTOMERS = [...Array(20).keys()];
const OPTIONS = { key: (item) => item, concurrency: 4, permanent: (error) => error instanceof Declined };
const batch = (step, items, work, options) => step.batch("bill", items, work, { ...OPTIONS, ...options });

for (const [kind, message] of Object.entries({ fake: new FakeProxy(), real: proxy.message() })) {
  test(`a decline is a result, and a retry does only the other failures (${kind})`, async () => {
    const [tried, down] = [[], new Map([[2, undefined], [5, new StepFailed("not now")]])];
    function bill(customer) {
      tried.push(customer);
      if (customer === 1) throw new Declined("no funds");
      if (down.has(customer)) throw down.get(customer);
      return customer * 10;
    }
    await assert.rejects(batch(steps(await message.deliver()), CUSTOMERS, bill, { concurrency: 1 }), (error) => error === undefined);
    down.clear();
    const results = await batch(steps(await message.deliver()), CUSTOMERS.toReversed(), bill);
    assert.deepEqual([tried.slice(0, 20), tried.slice(20).sort()], [CUSTOMERS, [2, 5]]);
    const [{ id, value, failure }] = results.splice(-2, 1);
    assert.deepEqual([id, value, failure.constructor, failure.type, failure.message], [1, undefined, PermanentFailure, "Declined", "no funds"]);
    assert.deepEqual(results, CUSTOMERS.toReversed().filter((id) => id !== 1).map((id) => ({ id, value: id * 10, failure: undefined })));
  });
}

test("an HTTP status fails only its item", async () => {
  const fake = new FakeProxy({ strict: true });
  await assert.rejects(batch(steps(fake.deliver()), CUSTOMERS, () => new Response(null, { status: 503 })), /returned 503/);
  assert.equal(fake.ran.length, 20);
});

test("items are taken as needed, and only the work awaits one", async () => {
  let [ended, most] = [0, 0];
  function* rows() {
    for (const id of CUSTOMERS) {
      most = Math.max(most, id + 1 - ended);
      yield id;
    }
  }
  async function* slowRows() {
    yield* rows();
  }
  for (const items of [rows, slowRows]) {
    [ended, most] = [0, 0];
    const results = await batch(steps(new FakeProxy().deliver()), items(), () => setImmediate().then(() => ended++));
    assert.deepEqual([results.map(({ id }) => id), most], [CUSTOMERS, 4]);
  }
  await batch(steps(new FakeProxy().deliver()), [{ then: assert.fail }], () => {}, { key: () => 1 });
});

test("a mistake in the items fails the run, after the running ones", async () => {
  async function* breakOff() {
    yield 1;
    throw new Error("the file is cut");
  }
  const mistakes = [
    [[1, "1", 2], {}, /two items/],
    [Array.from({ length: 10_001 }, (_, index) => index), {}, /10001 items/],
    [[1, "1", 2].values(), {}, /two items/],
    [[1, undefined, 2].values(), {}, /the id of an item/],
    [[1, null, 2].values(), { key: (item) => item.valueOf() }, /null/],
    [breakOff(), {}, /is cut/],
    [[], { concurrency: 0 }, /at least 1/],
    [[], { permanent: Declined }, /a predicate/],
    [[], { atMostOnce: true }, /atMostOnce/],
  ];
  for (const [items, options, error] of mistakes) {
    const fake = new FakeProxy();
    await assert.rejects(batch(steps(fake.deliver()), items, () => setImmediate(), options), error);
    assert.deepEqual([fake.outcome, Object.keys(fake.values)], ["failed", Array.isArray(items) ? [] : ["bill/1"]]);
  }
});

test("no item begins while the store is down", async () => {
  const runs = globalThis[Symbol.for("pushonce.fakeRuns")];
  const nested = (step, id) => step(`mail/${id}`, String).catch((cause) => Promise.reject(new Error(cause.message, { cause })));
  for (const work of [() => {}, nested]) {
    const fake = new FakeProxy();
    const headers = fake.deliver();
    const respond = runs.get(headers["pushonce-steps"]);
    runs.set(headers["pushonce-steps"], async (...call) => (call[0] === "PUT" ? { status: 503, body: "the store is down" } : respond(...call)));
    const step = steps(headers);
    await step.acceptFailure("bill");
    await assert.rejects(batch(step, CUSTOMERS, (id) => work(step, id)), /the store is down/);
    assert.deepEqual([fake.outcome, fake.ran.filter((name) => name.startsWith("bill")).length], ["failed", 4]);
  }
});

test("a later retry stops the batch and outranks an error", async () => {
  const fake = new FakeProxy();
  const step = steps(fake.deliver());
  await assert.rejects(batch(step, CUSTOMERS, (id) => (id ? step.retryAfter({ hours: 1 }) : assert.fail()), { concurrency: 1 }), Waiting);
  assert.deepEqual([fake.outcome, fake.ran], ["waiting", ["bill/0", "bill/1"]]);
});

test("a nightly billing passes the rehearsal", async () => {
  const calls = new Map();
  function bill(customer, id) {
    mayFail(new Error("busy"));
    if (customer === 1) throw new Declined();
    calls.set(id, `bill ${customer}`);
  }
  const billing = once(async ({ step }) => {
    const declined = (await batch(step, [0, 1, 2, 3], bill, { concurrency: 2 })).filter(({ failure }) => failure);
    await step("summary", (id) => void calls.set(id, `${step.run.period}: declined ${declined.map(({ id }) => id)}`));
  });
  const options = { period: "2026-10-25", effects: () => [...calls.values()], reset: () => calls.clear() };
  assert.deepEqual((await rehearse(billing, "/billing", undefined, options)).effects.sort(), ["2026-10-25: declined 1", "bill 0", "bill 2", "bill 3"]);
});
