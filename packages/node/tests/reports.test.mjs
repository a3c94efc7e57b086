// What the client tells the proxy about a run.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { once } from "pushonce";
import { FakeProxy } from "pushonce/testing";
import { z } from "zod";

/** Runs a handler, and returns the body of each request that isn't empty. `override` may replace a response. */
async function record(handler, fake = new FakeProxy(), override = () => {}) {
  const [headers, runs, bodies] = [fake.deliver(), globalThis[Symbol.for("pushonce.fakeRuns")], []];
  const direct = runs.get(headers["pushonce-steps"]);
  const transport = async (...request) => (bodies.push(request[3]), override(...request) ?? direct(...request));
  runs.set(headers["pushonce-steps"], Object.assign(transport, direct));
  await once(handler)(new Request("http://localhost", { method: "POST", headers })).catch(() => {});
  return bodies.filter(Boolean);
}

/** The place of the first line of this file that has this text. */
function placeOf(text) {
  return ` (reports.test.mjs:${readFileSync(new URL(import.meta.url), "utf8").split("\n").findIndex((line) => line.includes(text)) + 1})`;
}

function charge(order) {
  return order.total.cents;
}

const throwing = (error) => () => Promise.reject(error);

test("the error of a step and of its run ends with the innermost line of the user's code", async () => {
  const [step, run] = await record(({ step }) => step("charge", () => charge({})));
  assert.equal(step, `TypeError: Cannot read properties of undefined (reading 'cents')${placeOf("order.total")}`);
  assert.deepEqual(JSON.parse(run), { error: step });
});

test("the frames of Node.js, of libraries and of a quoted trace are passed over", async () => {
  for (const [text, work] of Object.entries({
    "Buffer.alloc": () => Buffer.alloc(-1),
    "z.enum": () => z.enum(null),
    "remote.js": () => Promise.reject(new Error("it said:\n    at run (/srv/remote.js:1:2)")),
  })) {
    const [error] = await record(({ step }) => step("a", work));
    assert.ok(error.endsWith(placeOf(text)), error);
  }
});

test("an error without a frame of the user's code has no place", async () => {
  const error = Object.assign(new Error("down"), { stack: "Error: down\n    at send (C:\\app\\node_modules\\pg\\index.js:1:2)" });
  assert.equal((await record(({ step }) => step("a", throwing(error))))[0], "Error: down");
  assert.equal((await record(({ step }) => step("a", throwing("down"))))[0], "String: down");
});

test("the place of a long error is within what the proxy stores", async () => {
  const [error] = await record(({ step }) => step("a", throwing(new Error("€".repeat(999)))));
  assert.ok(error.endsWith(`€${placeOf("repeat(999)")}`) && Buffer.byteLength(error) <= 500, error);
});

test("a permanent failure is recorded without a place, and has its remedy if it isn't caught", async () => {
  const fake = new FakeProxy();
  const handler = ({ step }) => step("ship", throwing(new RangeError("no")), { permanent: () => true });
  const [[recorded, first], [retried]] = [await record(handler, fake), await record(handler, fake)];
  assert.deepEqual(JSON.parse(recorded), { message: "no", type: "RangeError" });
  for (const report of [first, retried]) assert.match(report, /PermanentFailure: no. Every retry gets this failure, so catch .* test its `type`/);
});

test("an old record has no type, even through an outer step", async () => {
  const old = (_, name) => (name === "ship" ? { status: 422, body: '{"message":"no"}' } : undefined);
  let failure;
  await record(({ step }) => step("order", () => step("ship", assert.fail)).catch((error) => void (failure = error)), undefined, old);
  assert.deepEqual([failure.message, failure.type, failure.cause.cause.name], ["no", undefined, "Error"]);
});

test("a step that may be skipped has not failed, and an older proxy may refuse it", async () => {
  for (const response of [undefined, { status: 400, body: "expected JSON" }]) {
    const fake = new FakeProxy({ strict: true });
    const [report] = await record(({ step }) => step.allowSkip("letter"), fake, (...request) => (/may_skip/.test(request[3]) ? response : undefined));
    assert.deepEqual([JSON.parse(report), fake.outcome], [{ step: "letter", may_skip: true }, "ran"]);
  }
});
