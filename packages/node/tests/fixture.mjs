// A message on the real proxy, with the `deliver` of the fake.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { setTimeout } from "node:timers/promises";

/** It only ends a wait that hangs. */
const DEADLINE_MS = 300_000;

export async function waitUntil(condition) {
  const signal = AbortSignal.timeout(DEADLINE_MS);
  while (!(await condition())) await setTimeout(20, null, { signal });
}

export function waitForProxy(proxy, url) {
  return waitUntil(() => {
    assert.equal(proxy.exitCode, null);
    return fetch(`${url}/livez`).catch(() => false);
  });
}

export async function listen() {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  return server;
}

const succeeds = (promise) => promise.then(() => true, () => false);

/**
 * No other test gets this port, even in another process. A UDP socket with the same number is the lock, which the kernel
 * releases however the process ends.
 */
export async function freePort() {
  // Below the range from which the kernel serves other processes, and apart from those of the Python and Rust tests.
  for (let port = 15_000; port < 20_000; port++) {
    const lock = createSocket("udp4").unref();
    if (await succeeds(once(lock.bind(port, "127.0.0.1"), "listening"))) {
      const probe = createServer().listen(port, "127.0.0.1");
      if (await succeeds(once(probe, "listening"))) {
        await once(probe.close(), "close");
        return port;
      }
    }
    lock.close();
  }
  throw new Error("no port is free");
}

/** Returns the path of a new `routes.toml` with one route. */
export function writeRoutes(settings) {
  const file = `${mkdtempSync(`${tmpdir()}/routes-`)}/routes.toml`;
  writeFileSync(file, `[[route]]\n${settings}\n`);
  return file;
}

export async function startProxy() {
  const [service, port] = [await listen(), await freePort()];
  const to = `http://127.0.0.1:${service.address().port}`;
  const folder = mkdtempSync(`${tmpdir()}/store-`);
  const env = { ...process.env, PORT: port, PUSHONCE_BIND: "127.0.0.1", PUSHONCE_STORE: `sqlite://${folder}/keys.db` };
  const pushonce = (...args) => spawn("node_modules/.bin/pushonce", args, { env, stdio: ["ignore", "ignore", "inherit"] });
  const proxy = pushonce("proxy", "--to", to, "--consumer", "tests", "--sender", "header:x-id", "--keep-requests");
  process.on("exit", () => {
    proxy.kill("SIGKILL");
    rmSync(folder, { recursive: true, force: true });
  });
  const url = `http://127.0.0.1:${port}`;
  await waitForProxy(proxy, url);

  // Each request stays open until the next delivery, and then fails.
  let request, response, sent;
  async function fail() {
    response?.writeHead(500).end();
    await sent;
  }
  return {
    message: (id = randomUUID()) => ({
      async deliver({ replay = false } = {}) {
        await fail();
        sent = replay
          ? once(pushonce("replay", `tests:${id}`, "--url", url), "exit")
          : fetch(url, { method: "POST", headers: { "x-id": id } });
        [request, response] = await once(service, "request", { signal: AbortSignal.timeout(DEADLINE_MS) });
        return request.headers;
      },
    }),
    async stop() {
      await fail().finally(() => {
        proxy.kill("SIGKILL");
        service.close();
      });
    },
  };
}
