/** Requests to the proxy's local listener. */

import { isIP } from "node:net";
import { markAsFatal, NotGuarded, StepFailed } from "./errors.js";
import { send, type Reply } from "./http.js";

export type { Reply };

/** Without a name, the request is about the run. */
export interface Transport {
  (method: string, name: string, query: string, body: string): Promise<Reply>;
  /** Only a rehearsal has it. If it throws, the step fails with that error, and its work is not called. */
  beforeWork?: (step: string) => void;
  /** Only a rehearsal has it. Returns whether this call of `mayFail` fails. */
  countCall?: () => boolean;
  /** Only the entry `NEWEST_FAKE` has it. */
  isInUse?: () => boolean;
}

const shared: Record<symbol, Map<string, Transport> | undefined> = globalThis as never;
/** By steps URL. Only `pushonce/testing` adds any. It is global, because a test runner may load this module again. */
export const fakeRuns = (shared[Symbol.for("pushonce.fakeRuns")] ??= new Map<string, Transport>());
/** The entry of `fakeRuns` that gets the signals from outside a run, during a rehearsal. */
export const REHEARSED_SIGNALS = "fake:rehearsal";
/** The same for the newest `FakeProxy`. */
export const NEWEST_FAKE = "fake:newest";

const STEPS_URL = /^http:\/\/([\d.]+|\[[\da-f:.]+\]):(\d{1,5})(\/runs\/[\w-]+)$/;

export function findTransport(url: string | undefined): Transport {
  if (!url) {
    throw new NotGuarded(
      "the header `pushonce-steps` is missing: call this service through a route of pushonce, and restart that after adding one. " +
        'In a Firebase or Cloud Run function, give `once` its route instead, as in `once({ consumer: "orders" }, handler)`',
    );
  }
  const fake = fakeRuns.get(url);
  if (fake) return fake;
  const [, authority = "", port, run] = STEPS_URL.exec(url) ?? [];
  const host = authority.replace(/[[\]]/g, "");
  const local = process.env.PUSHONCE_LOCAL?.trim().toLowerCase();
  const isLocal = host.startsWith("127.") || ["::1", "0.0.0.0", "::"].includes(host);
  const isConfigured = local === `${authority}:${port}` || local === `${authority}:0`;
  if (!isIP(host) || Number(port) < 1 || Number(port) > 65535 || !(isLocal || isConfigured)) {
    throw new NotGuarded(
      "the header `pushonce-steps` is not the URL of a local proxy: " +
        "if --local is not a loopback address, set PUSHONCE_LOCAL to it for this service too",
    );
  }
  return connect(host, port, run);
}

/** In a test, a mistake that production only logs is an error. */
export function isFake(transport: Transport): boolean {
  return "isFake" in transport;
}

/** For signals outside a run. */
export function findLocalTransport(): Transport {
  const [local = "", fake, rehearsal] = [process.env.PUSHONCE_LOCAL?.trim(), fakeRuns.get(NEWEST_FAKE), fakeRuns.get(REHEARSED_SIGNALS)];
  if (rehearsal) return rehearsal;
  if (!local && fake?.isInUse?.()) return fake;
  const [, authority = "", port] = /^(.+):([1-9]\d{0,4})$/.exec(local) ?? [];
  const host = authority.replace(/[[\]]/g, "");
  if (!isIP(host)) {
    throw new NotGuarded(
      "the proxy's address is unknown: start this service with `pushonce run`, " +
        "or set PUSHONCE_LOCAL for both it and the proxy, such as to 127.0.0.1:3001",
    );
  }
  return connect(host, port, "/signals");
}

/** Runs at most 128 calls at once, and the others in turn, so that a burst of steps doesn't use up the file descriptors. */
function createLane(): (call: () => Promise<Reply>) => Promise<Reply> {
  const waiting: (() => void)[] = [];
  let free = 128;
  return async (call) => {
    if (free) free--;
    else await new Promise<void>((resolve) => waiting.push(resolve));
    try {
      return await call();
    } finally {
      if (waiting.length) waiting.shift()?.();
      else free++;
    }
  };
}

/** A result never waits behind steps that have not begun, because until it is recorded a crash repeats its work. */
const [begins, results] = [createLane(), createLane()];

export function connect(host: string, port: string | undefined, run: string | undefined): Transport {
  return async (method, name, query, body) => {
    const path = `${run}${name && "/"}${encodeURIComponent(name)}${query && "?"}${query}`;
    const call = () => send(host, Number(port), `${method} ${path}`, body);
    const isOfStep = name && query !== "sleep" && query !== "wait";
    try {
      return await (isOfStep ? (method === "POST" ? begins : results)(call) : call());
    } catch (cause) {
      throw markAsFatal(new StepFailed(`${name || "pushonce"}: the proxy does not respond`, { cause }));
    }
  };
}
