/** Starts the packaged proxy as a child of this process. `proxy/function` in the CLI has the protocol. */

import { spawn } from "node:child_process";
import { existsSync } from "node:fs";
import type { Socket } from "node:net";
import { machine, type } from "node:os";
import { join } from "node:path";
import type { Readable } from "node:stream";
import { setTimeout } from "node:timers/promises";
import { StepFailed } from "./errors.js";
import { connect, type Reply, type Transport } from "./transport.js";

/** How long after a failed request its child's exit may be reported. */
const EXIT_DELAY_MS = 1000;

/** The child's first line, without the function's name. */
interface Start {
  event_type: string;
  route: object;
  timeout_seconds?: number;
  is_retried: boolean;
}

interface Child {
  transport: Promise<Transport>;
  exited: Promise<unknown>;
}

/** By their first line. */
const children = new Map<string, Child>();

/** Posts an event. If the child has died, a new one gets it, which is safe because the handler has not run. */
export async function handOver(first: Start, body: string, defaults: NodeJS.ProcessEnv): Promise<[Transport, Reply]> {
  const name = process.env.K_SERVICE || process.env.FUNCTION_TARGET || "local";
  const line = JSON.stringify({ name, ...first });
  for (let isLast = false; ; isLast = true) {
    const child = children.get(line) ?? start(line, defaults);
    const transport = await child.transport;
    try {
      return [transport, await transport("POST", "", "", body)];
    } catch (error) {
      if (isLast) throw error;
      await Promise.race([child.exited, setTimeout(EXIT_DELAY_MS)]);
    }
  }
}

function start(line: string, defaults: NodeJS.ProcessEnv): Child {
  // Firebase's emulator sets the variable by which the proxy recognizes Google Cloud.
  const env = { ...defaults, ...process.env, ...(process.env.FUNCTIONS_EMULATOR === "true" && { K_SERVICE: undefined }) };
  // In a session of its own, so that it outlasts a Ctrl-C for as long as the handlers do.
  const proxy = spawn(findBinary(), ["function"], { env, detached: true, stdio: ["pipe", "pipe", "inherit"] });
  const exited = new Promise<unknown>((resolve) => proxy.on("error", resolve).on("close", (code, signal) => resolve(code ?? signal)));
  const forget = () => children.get(line) === child && children.delete(line);
  void exited.then(forget);
  proxy.stdin.on("error", () => {}).write(`${line}\n`);

  async function readGreeting(): Promise<Transport> {
    const first = readFirstLine(proxy.stdout);
    const { url, error } = JSON.parse(await Promise.race([first, exited.then(() => "{}")])) as { url?: string; error?: string };
    if (!url) {
      forget();
      throw new StepFailed(`the proxy can't start: ${error ?? `it ended with ${String(await exited)}. Was the package built for this platform?`}`);
    }
    // It must not keep this process alive.
    for (const handle of [proxy, proxy.stdin as Socket, proxy.stdout as Socket]) handle.unref();
    const { hostname, port, pathname } = new URL(url);
    return connect(hostname, port, pathname);
  }

  const child = { transport: readGreeting(), exited };
  children.set(line, child);
  return child;
}

/** Loading `node:readline` would slow a cold start down. */
function readFirstLine(stream: Readable): Promise<string> {
  return new Promise((resolve) => {
    let text = "";
    stream.setEncoding("utf8").on("data", function collect(chunk: string) {
      text += chunk;
      if (!text.includes("\n")) return;
      stream.off("data", collect);
      resolve(text.slice(0, text.indexOf("\n")));
    });
  });
}

export function findBinary(): string {
  // A bundler moves this file, and may leave `__dirname` undefined.
  const packages = [...(typeof __dirname === "string" ? [join(__dirname, "..")] : []), join(process.cwd(), "node_modules/pushonce")];
  const binary = packages.map((folder) => join(folder, `bin/pushonce-${type()}-${machine()}`)).find(existsSync);
  if (binary) return binary;
  throw new StepFailed(`the package pushonce has no binary for ${type()} ${machine()}: build it there, and keep it in node_modules if you bundle`);
}
