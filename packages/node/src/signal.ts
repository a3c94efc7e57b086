/** Signals and cancels to the handlers of other keys, in the proxy's protocol. */

import { StepFailed, Waiting } from "./errors.js";
import { findLocalTransport, type Transport } from "./transport.js";
import { encode } from "./value.js";
import { TOO_EARLY } from "./wait.js";

type KeyPart = string | number | bigint;
/** The key's text, or the parts of a joined key. */
export type Key = KeyPart | readonly KeyPart[];
export type Signalled = "sent" | "already-sent" | "late" | "delayed";
export type Cancelled = "unfinished" | "running" | "not-begun" | "already-done";

/**
 * As `step.signal`, for code outside a handler, such as a page.
 *
 * `pushonce run` tells the service where its proxy is. With `pushonce proxy`, set PUSHONCE_LOCAL for both. In a
 * test without that variable, that test's newest `FakeProxy` gets the signal.
 */
export async function signal(consumer: string, key: Key, name: string, value?: unknown): Promise<Signalled> {
  return sendToKey<Signalled>(findLocalTransport(), "signal", describeSignal(consumer, key, name, value));
}

/**
 * As `signal`, but sends nothing and returns "not-found" unless an event of this key has begun to run. Use it where a caller
 * chooses the key, as on an approval page.
 */
export async function signalExisting(consumer: string, key: Key, name: string, value?: unknown): Promise<Signalled | "not-found"> {
  return sendToKey(findLocalTransport(), "signal", describeSignal(consumer, key, name, value, "existing_key"));
}

export function describeTarget(consumer: string, key: Key, field = "key"): object {
  const parts: unknown[] = Array.isArray(key) ? key : [key];
  if (!parts.length || !parts.every((part) => typeof part === "string" || typeof part === "bigint" || Number.isSafeInteger(part))) {
    throw new TypeError("a key must be a string, an integer, or an array of those for a joined key");
  }
  return { consumer, [field]: parts.map(String) };
}

export function describeSignal(consumer: string, key: Key, name: unknown, value: unknown, field = "key"): object {
  if (typeof name !== "string" || !name) throw new TypeError("the name of a signal must be a string that is not empty");
  const encoded = encode(value);
  if ("reason" in encoded) throw new StepFailed(`the signal \`${name}\` can't be sent: ${encoded.reason}`);
  return { ...describeTarget(consumer, key, field), name, value: JSON.parse(encoded.json) as unknown };
}

export async function sendToKey<Result>(transport: Transport, kind: "signal" | "cancel", request: object): Promise<Result> {
  const { status, body } = await transport("POST", "", kind, JSON.stringify(request));
  if (status === TOO_EARLY) throw new Waiting(`${kind}: the run waits`);
  if (status !== 200) throw new StepFailed(`${kind}: ${body.trim() || `status ${String(status)}`}`);
  return (JSON.parse(body) as { result: Result }).result;
}
