// Timers and signals through the real proxy. `serve` turns a handler into a request listener, as a framework does.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once, signal } from "pushonce";
import { freePort, listen, waitForProxy, waitUntil } from "./fixture.mjs";

export const onboard = (effects, wait) =>
  once(async ({ step }) => {
    await step("welcome", () => effects.push("welcome"));
    await step.sleep("trial", wait);
    if (!effects.includes("busy")) {
      effects.push("busy");
      await step.retryAfter(wait);
    }
    await step("remind", () => effects.push("remind"));
  });

/** Returns the URL of a proxy with timers in front of `listener`. Both end with the test. */
async function startService(context, listener) {
  const service = await listen();
  service.on("request", listener);
  const port = await freePort();
  const args = `proxy --to http://127.0.0.1:${service.address().port} --store memory: --consumer c --key /id --timers --strict`;
  const env = { ...process.env, PORT: port, PUSHONCE_BIND: "127.0.0.1" };
  const proxy = spawn("node_modules/.bin/pushonce", args.split(" "), { env, stdio: ["ignore", "ignore", "inherit"] });
  context.after(() => {
    proxy.kill("SIGKILL");
    service.close();
  });
  const url = `http://127.0.0.1:${port}`;
  await waitForProxy(proxy, url);
  return url;
}

export async function assertProxyWakesHandler(context, serve) {
  const effects = [];
  const url = await startService(context, serve(onboard(effects, { milliseconds: 500 })));
  assert.equal((await fetch(url, { method: "POST", body: '{"id":1}' })).status, 202);
  await waitUntil(() => effects.includes("remind"));
  assert.deepEqual(effects, ["welcome", "busy", "remind"]);
}

export async function assertSignalsAndCancelsArrive(context, serve) {
  const results = {};
  const handler = once(async ({ step, data: { id } }) => {
    if (id === "sender") results.sender = [await step.signal("c", 2, "paid"), await step.cancel("c", 3)];
    else if (id === "race") await Promise.race([step.waitFor("yes", { days: 1 }), step.waitFor("no", { days: 1 })]);
    else results[id] = await step.waitFor("paid", { days: 3 });
  });
  process.env.PUSHONCE_LOCAL = `127.0.0.1:${await freePort()}`;
  context.after(() => delete process.env.PUSHONCE_LOCAL);
  const url = await startService(context, serve(handler));
  for (const [id, status] of [[1, 202], [2, 202], [3, 202], ["sender", 200], ["race", 500]]) {
    assert.equal((await fetch(url, { method: "POST", body: JSON.stringify({ id }) })).status, status, String(id));
  }
  assert.deepEqual([await signal("c", 1, "paid", { cents: 7 }), await signal("c", 3, "paid")], ["sent", "late"]);
  await assert.rejects(signal("typo", 1, "paid"), /no route has the consumer name `typo`/);
  await waitUntil(() => results[1] && results[2]);
  assert.deepEqual(results, { 1: { cents: 7 }, 2: true, sender: ["sent", "unfinished"] });
}
