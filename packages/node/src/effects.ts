/** Reads the effects of a rehearsal's history, in forms that can be compared and kept. */

import { inspect } from "node:util";
import type { FakeProxy } from "./fake.js";

const WHOLE = { sorted: true, compact: true, depth: null, breakLength: Infinity, maxArrayLength: null, maxStringLength: null };

/** What the handler has sent through the proxy. The next handler drops an event whose id it has seen. */
export function listSent({ published, signalled, cancelled }: FakeProxy): object[] {
  const events = published.filter(({ id }, index) => published.findIndex((other) => other.id === id) === index);
  return [
    ...events.map(({ topic, data, orderingKey }) => ({ published: { topic, data, orderingKey } })),
    ...signalled.map((signal) => ({ signalled: signal })),
    ...cancelled.map((target) => ({ cancelled: target })),
  ];
}

/** A text in which the order of keys doesn't matter. */
export function toText(effect: unknown): string {
  if (typeof effect === "string") return effect;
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
