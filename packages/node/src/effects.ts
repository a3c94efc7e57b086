/** Reads the effects of a rehearsal's history, in forms that can be compared and kept. */

import { inspect } from "node:util";

const WHOLE = { sorted: true, compact: true, depth: null, breakLength: Infinity, maxArrayLength: null, maxStringLength: null };

/** The kind and the request of an event, a signal or a cancel that the handler has sent through the proxy. */
export type Sent = ["publish" | "signal" | "cancel", Record<string, unknown>];

export function toTexts(recorded: unknown[], sent: Sent[]): string[] {
  const describe = ([kind, { ordering_key: orderingKey, ...request }]: Sent) =>
    kind === "publish" ? { published: { ...request, orderingKey } } : { [kind === "signal" ? "signalled" : "cancelled"]: request };
  return [...recorded, ...sent.map(describe)].map(toText);
}

/** A text in which the order of keys doesn't matter. */
export function toText(effect: unknown): string {
  // The proxy's JSON has no lone surrogates.
  if (typeof effect === "string") return Buffer.from(effect).toString();
  // A call of a mock of `node:test` also has its result and a stack trace, which differ between runs.
  const isCall = "arguments" in Object(effect) && "stack" in Object(effect);
  return inspect(isCall ? Object(effect).arguments : effect, WHOLE);
}

/** Copies arrays and plain objects, which `reset` may empty. `structuredClone` would reject functions and drop classes. */
export function snapshot<T>(value: T, copies = new Map<unknown, T>()): T {
  if (typeof value !== "object" || value === null) return value;
  const prototype = Object.getPrototypeOf(value);
  // A test runner may have an `Object` of its own.
  if (!Array.isArray(value) && Object.getPrototypeOf(prototype ?? {}) !== null) return value;
  if (copies.has(value)) return copies.get(value) as T;
  const copy = Array.isArray(value) ? [] : Object.create(prototype);
  copies.set(value, copy);
  for (const [key, member] of Object.entries(value)) copy[key] = snapshot(member, copies);
  return copy;
}
