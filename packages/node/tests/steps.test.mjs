import assert from "node:assert/strict";
import { after, mock, test } from "node:test";
import { PermanentFailure, requireGuard, StepFailed, steps } from "pushonce";
import { FakeProxy } from "pushonce/testing";
import { startProxy } from "./fixture.mjs";

const proxy = await startProxy();
after(proxy.stop);

/** Runs on the fake and on the real proxy, to show that they agree. Each call of `step` is a new delivery. */
function testBoth(name, body) {
  for (const [kind, message] of Object.entries({ fake: new FakeProxy(), real: proxy.message() })) {
    test(`${name} (${kind})`, () => body(async (...call) => steps(await message.deliver())(...call), message));
  }
}

const failWith = (error) => mock.fn(() => Promise.reject(error));

testBoth("a step reruns with its id until it succeeds", async (step) => {
  for (const [name, error] of [["charge", new Error("ü".repeat(2000))], ["a/b?failed#ü 1%", null], ["..", Object.create(null)]]) {
    const work = failWith(error);
    await assert.rejects(step(name, work), (thrown) => thrown === error);
    for (const retry of [String, assert.fail]) assert.equal(await step(name, retry), work.mock.calls[0].arguments[0]);
  }
});

testBoth("only a replay is marked", async (_, message) => {
  for (const replay of [false, true, false]) assert.equal(requireGuard(await message.deliver({ replay })).isReplay, replay);
});

testBoth("every run gets the same value", async (step) => {
  const values = [
    [undefined, null],
    [{ at: new Date(0), gone: undefined, method() {} }, { at: "1970-01-01T00:00:00.000Z" }],
    [new Map([[1n, new Set([undefined])]]), [["1", [null]]]],
    ["€\ud800".repeat(20_000), "€\ud800".repeat(20_000)],
  ];
  for (const [index, [value, stored]] of values.entries()) {
    for (const work of [() => value, assert.fail]) assert.deepEqual(await step(`value-${index}`, work), stored);
  }
});

testBoth("an unserializable value never repeats its step", async (step) => {
  const circular = {};
  circular.secret = circular;
  const values = [circular, NaN, new Date(NaN), new (class { secret = Promise.resolve(); })(), "secret".repeat(6e5), { toJSON: () => assert.fail("secret") }];
  for (const [index, value] of values.entries()) {
    for (const work of [() => value, assert.fail]) {
      await assert.rejects(step(`value-${index}`, work), (error) => error instanceof StepFailed && !/secret/.test(error));
    }
  }
});

testBoth("an at-most-once step is lost, not repeated", async (step) => {
  await assert.rejects(step("mail", failWith(new RangeError()), { atMostOnce: true }), RangeError);
  assert.equal(await step("mail", assert.fail, { atMostOnce: true }), null);
  await assert.rejects(step("mail", assert.fail), StepFailed);
});

testBoth("a permanent failure is the same in every run", async (step) => {
  const permanent = (error) => error instanceof RangeError;
  for (const [error, message] of [[new PermanentFailure("sold out"), "sold out"], [new RangeError("€".repeat(999)), "€".repeat(333)]]) {
    for (const work of [failWith(error), assert.fail]) {
      await assert.rejects(step(error.name, work, { permanent }), { name: "PermanentFailure", message });
    }
  }
});

testBoth("a permanent failure has the type of its first error in every run", async (step, message) => {
  class Refused extends Error {}
  class SoldOut extends PermanentFailure {}
  const [error, permanent] = [new Refused("no"), () => true];
  const first = await step("ship", failWith(error), { permanent }).catch((failure) => failure);
  const retried = await step("ship", assert.fail).catch((failure) => failure);
  assert.deepEqual([first.type, first.cause, retried.type], ["Refused", error, "Refused"]);
  assert.deepEqual([retried.cause.constructor, retried.cause.name, retried.cause.message], [Error, "Refused", "no"]);
  for (let run = 0; run < 2; run++) {
    const own = steps(await message.deliver());
    await assert.rejects(own("outer", () => own("inner", failWith(error), { permanent })), { type: "Refused", message: "no" });
    await assert.rejects(own("reserve", failWith(new SoldOut("no"))), { constructor: PermanentFailure, type: "SoldOut" });
  }
});

testBoth("a step that may be skipped still runs once", async (_, message) => {
  for (const work of [() => 1, assert.fail]) {
    const step = steps(await message.deliver());
    await step.allowSkip("letter");
    assert.equal(await step("letter", work), 1);
  }
});

testBoth("other failures are not permanent", async (step) => {
  await assert.rejects(step("ship", failWith(new StepFailed()), { permanent: () => true }), StepFailed);
  await assert.rejects(step("ship", failWith(new RangeError()), { permanent: async () => false }), RangeError);
  await assert.rejects(step("ship", failWith(null), { permanent: (error) => error.code === 1 }), TypeError);
  assert.equal(await step("ship", () => 1), 1);
});

testBoth("a retry is a new run, and ends the old one", async (_, message) => {
  const [first, second] = [steps(await message.deliver()), steps(new Headers(await message.deliver()))];
  assert.deepEqual([first, second].map(({ run }) => [run.attempt, run.history]), [[1, "fresh"], [2, "failed"]]);
  assert.ok(first.run.effectId.length === 64 && first.run.effectId === second.run.effectId);
  assert.ok(first.run.fence < second.run.fence);
  await assert.rejects(first("late", assert.fail), /StepFailed.*ended/);
});

test("a wrong argument fails before the work", async () => {
  const fake = new FakeProxy();
  for (const call of [[1, String], ["a", Promise.resolve()], ["a", String, { permanent: RangeError }]]) {
    await assert.rejects(steps(fake.deliver())(...call), TypeError);
  }
  assert.deepEqual(fake.ran, []);
});

test("the fake plays crashes", async () => {
  const fake = new FakeProxy();
  fake.crashBefore("charge");
  fake.crashDuring("charge");
  for (const ran of [[], ["charge"]]) {
    await assert.rejects(steps(fake.deliver())("charge", String), StepFailed);
    assert.deepEqual(fake.ran, ran);
  }
  const step = steps(fake.deliver());
  await step("charge", String);
  assert.deepEqual([step.run.history, fake.ran.length, fake.values], ["unknown", 2, { charge: fake.effectId("charge") }]);
});

test("an event is published again only after a crash, and under the same id", async () => {
  const fake = new FakeProxy();
  const deliver = () => steps(fake.deliver()).publish("announce", "orders", { text: "ü" }, { orderingKey: "o1" });
  fake.crashDuring("announce");
  await assert.rejects(deliver(), StepFailed);
  assert.deepEqual([await deliver(), await deliver()], ["2", "2"]);
  const event = { id: fake.effectId("announce"), topic: "orders", data: { text: "ü" }, orderingKey: "o1" };
  assert.deepEqual(fake.published, [event, event]);
});

test("an event that is not published fails its step", async () => {
  const message = proxy.message();
  for (const [event, error] of [[{}, /has no such topic/], [undefined, /can't be published/], [Promise.resolve(), /await/]]) {
    await assert.rejects(steps(await message.deliver()).publish("announce", "orders", event), error);
  }
});
