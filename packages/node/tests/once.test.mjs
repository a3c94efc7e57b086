import assert from "node:assert/strict";
import { once as event } from "node:events";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import axios from "axios";
import { Hono } from "hono";
import { deadLetter, NotGuarded, once, StepFailed, steps } from "pushonce";
import { FakeProxy } from "pushonce/testing";
import { of } from "rxjs";

const post = (fake) => new Request("http://localhost/orders", { method: "POST", headers: fake.deliver() });

test("Hono gets the handler's value, and its own context", async () => {
  const app = new Hono().post("/orders", once(({ data, step }, c) => step("charge", () => [data.id, c.req.path])));
  assert.deepEqual(await (await app.request(post(new FakeProxy({ data: { id: "po-1" } })))).json(), ["po-1", "/orders"]);
});

test("Hono's status is kept", async () => {
  const app = new Hono().post("/orders", once((_, c) => c.status(500)));
  assert.equal((await app.request(post(new FakeProxy()))).status, 500);
});

test("a request without the guard doesn't reach the handler", () =>
  assert.rejects(once(assert.fail)(new Request("http://localhost")), NotGuarded));

test("data that isn't JSON is only available raw, and is not quoted", async () => {
  const fake = new FakeProxy({ data: Buffer.from("secret") });
  await assert.rejects(once(({ data }) => data)(post(fake)), (error) => !error.message.includes("secret"));
  assert.equal(await (await once(({ raw }) => new TextDecoder().decode(raw))(post(fake))).json(), "secret");
});

test("the response waits for chains of steps that nobody awaits", async () => {
  const fake = new FakeProxy();
  const handler = once(({ step }) => {
    ["a", "b"].forEach(async (user) => {
      await step(`charge ${user}`, () => setTimeout(5));
      await step(`mail ${user}`, () => setTimeout(5));
    });
  });
  assert.equal((await handler(post(fake))).status, 204);
  assert.equal(Object.keys(fake.values).length, 4);
});

test("HTTP responses are stored as their status", async (context) => {
  const server = createServer((request, response) => response.writeHead(Number(request.url.slice(1))).end('{"a":1}'));
  await event(server.listen(0, "127.0.0.1"), "listening");
  context.after(() => server.close().closeAllConnections());
  const url = (status) => `http://127.0.0.1:${server.address().port}/${status}`;
  const [lenient, strict] = [false, true].map((strict) => steps(new FakeProxy({ strict }).deliver()));
  assert.deepEqual(await lenient("a", () => fetch(url(503))), { ok: false, status: 503 });
  await assert.rejects(strict("a", () => Promise.all([fetch(url(200)), fetch(url(503))])), /returned 503/);
  assert.deepEqual(await strict("a", () => fetch(url(201))), { ok: true, status: 201 });
  assert.deepEqual(await strict("b", () => axios.get(url(200))), { ok: true, status: 200, data: { a: 1 } });
  await assert.rejects(strict("c", () => of(1)), /Observable/);
});

test("the fake survives a reset of the modules", async () => {
  const [fake, require] = [new FakeProxy(), createRequire(import.meta.url)];
  for (const name of Object.keys(require.cache)) delete require.cache[name];
  assert.equal(await require("pushonce").steps(fake.deliver())("a", () => 1), 1);
});

test("a value that stands for a failure fails its step, unless the route is not strict", async () => {
  const [lenient, strict] = [false, undefined].map((strict) => steps(new FakeProxy({ strict }).deliver()));
  for (const [index, value] of [new Error(), { data: null, error: {} }, () => {}, (async function* () {})()].entries()) {
    await assert.rejects(strict(`a${index}`, () => value), StepFailed);
    await lenient(`a${index}`, () => value);
  }
  await assert.rejects(lenient("d", () => deadLetter("no")), StepFailed);
  await assert.rejects(strict("b", () => Promise.allSettled([1, Promise.reject(new Error())])), /step.batch/);
  await strict("c", () => ({ data: null, error: null, status: "rejected", reason: "fraud" }));
});
