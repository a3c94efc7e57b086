import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { once, steps, Waiting } from "pushonce";
import { FakeProxy } from "pushonce/testing";
import { startProxy } from "./fixture.mjs";
import { assertProxyWakesHandler, onboard } from "./scenarios.mjs";

test("the fake skips a sleep at the next delivery", async () => {
  const [effects, fake] = [[], new FakeProxy()];
  for (const expected of [["trial", undefined], [undefined, 3 * 86_400], [undefined, undefined]]) {
    const run = onboard(effects, { days: 3 })(new Request("http://localhost", { method: "POST", headers: fake.deliver() }));
    await (expected[1] ? assert.rejects(run, Waiting) : run);
    assert.deepEqual([fake.sleeping, fake.retryAfter], expected);
  }
  assert.deepEqual(effects, ["welcome", "busy", "remind"]);
});

test("the proxy wakes a handler", (context) => assertProxyWakesHandler(context, (handler) => handler));

test("no step begins after a swallowed wait", async () => {
  for (const wait of [(step) => step.sleepUntil("trial", new Date(Date.now() + 86_400_000)), (step) => step.retryAfter({ seconds: 0 })]) {
    const step = steps(new FakeProxy().deliver());
    await assert.rejects(wait(step), Waiting);
    await assert.rejects(step("remind", assert.fail), Waiting);
  }
});

test("a wait needs its unit", async () => {
  for (const wait of [60, "60s", {}, { day: 1 }, { days: NaN }, undefined]) {
    await assert.rejects(steps(new FakeProxy().deliver()).sleep("trial", wait), /a wait must be/);
  }
});

test("a step that swallows its retry is not recorded, nor is the one around it", async () => {
  const fake = new FakeProxy();
  const step = steps(fake.deliver());
  const inner = () => step("inner", () => step.retryAfter({ hours: 1 }).catch(() => {}));
  await assert.rejects(step("outer", () => inner().catch(() => {})), Waiting);
  await steps(fake.deliver())("outer", () => {});
  assert.deepEqual(fake.ran, ["outer", "inner", "outer"]);
});

test("a retry that isn't awaited keeps its step from being recorded", async (t) => {
  const proxy = await startProxy();
  t.after(proxy.stop);
  for (let round = 0; round < 20; round++) {
    const message = proxy.message();
    const step = steps(await message.deliver());
    await assert.rejects(step("call", () => void step.retryAfter({ hours: 1 })), Waiting);
    await assert.rejects(steps(await message.deliver())("call", () => void step.retryAfter({ hours: NaN })), TypeError);
    assert.equal(await steps(await message.deliver())("call", () => "ran"), "ran");
  }
});

test("no step overtakes a sleep without await, and none that came before is put off", async () => {
  const handler = once(async ({ step }) => {
    void step("welcome", String);
    void step.sleep("trial", { days: 3 });
    await step("reminder", String);
  });
  const fake = new FakeProxy();
  // Each request to the fake takes longer than the next one.
  const deliver = () => {
    const headers = fake.deliver();
    const runs = globalThis[Symbol.for("pushonce.fakeRuns")];
    const [direct, delays] = [runs.get(headers["pushonce-steps"]), { welcome: 20, trial: 10 }];
    const delayed = (...request) => setTimeout(delays[request[1]] ?? 0).then(() => direct(...request));
    runs.set(headers["pushonce-steps"], Object.assign(delayed, direct));
    return handler(new Request("http://localhost", { method: "POST", headers }));
  };
  await deliver();
  assert.deepEqual([fake.ran, fake.outcome, fake.sleepingFor], [["welcome"], "waiting", 3 * 86_400]);
  await deliver();
  assert.deepEqual([fake.ran, fake.outcome], [["welcome", "reminder"], "ran"]);
});
