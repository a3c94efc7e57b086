/** Sleeps, waits for signals and later retries, in the proxy's protocol. */

import { Retrying, StepFailed, Waiting } from "./errors.js";
import type { Transport } from "./transport.js";

/** The proxy's status for a step of a run that sleeps. */
export const TOO_EARLY = 425;
const SECONDS = { days: 86_400, hours: 3600, minutes: 60, seconds: 1, milliseconds: 0.001 };
/** As seconds this would be in the year 5138. */
const MIN_MILLISECONDS = 1e11;
/** A smaller number is most likely a duration. */
const MIN_UNIX_TIME = 1e9;
const RFC_3339 = /^\d{4}-\d\d-\d\d[T ][\d:.]+(Z|[+-][\d:]+)$/i;

/** A `Date`, an RFC 3339 string with a time zone, or a Unix time in seconds or milliseconds. */
export type Time = Date | string | number;

/** A duration, such as `{ days: 3 }`. Its parts are added. */
export type Wait = Partial<Record<keyof typeof SECONDS, number>>;

/** When a sleep ends, for the proxy. */
export function describeEnd(name: unknown, until: Wait | Date): { seconds: number } | { until: string } {
  if (typeof name !== "string" || !name) throw new TypeError("the name of a sleep must be a string that is not empty");
  return typeof Object(until).toISOString === "function" ? { until: (until as Date).toISOString() } : { seconds: toSeconds(until as Wait) };
}

/** Passes on any object, which is a `Date` or a duration. */
export function readTime(name: string, time: Time): Date | Wait {
  if (typeof time === "object" && Object(time) === time) return time;
  const isWritten = typeof time === "string" && RFC_3339.test(time.trim());
  const unix = Number(time) >= MIN_UNIX_TIME ? Number(time) : NaN;
  const date = new Date(isWritten ? time.trim() : unix < MIN_MILLISECONDS ? unix * 1000 : unix);
  if (Number.isNaN(date.getTime())) {
    throw new TypeError(`${name}: the time must be a Date, an RFC 3339 string with a time zone, or a Unix time`);
  }
  return date;
}

/** Resolves once the sleep or the wait is over, with the JSON of a signal or an empty string. */
export async function sleep(transport: Transport, name: string, kind: "sleep" | "wait", request: object): Promise<string> {
  const { status, body } = await transport("POST", name, kind, JSON.stringify(request));
  if (status === TOO_EARLY) throw new Waiting(`${name}: the run sleeps`);
  if (status !== 200 && status !== 204) throw new StepFailed(`${name}: ${body.trim() || `status ${status}`}`);
  return body;
}

export async function retryAfter(transport: Transport, seconds: number, outer?: string): Promise<never> {
  const { status, body } = await transport("POST", "", "", JSON.stringify({ retry_after: seconds, outer }));
  if (status !== 204) throw new StepFailed(`retryAfter: ${body.trim() || `status ${status}`}`);
  throw new Retrying("the handler asks for a retry");
}

/** A bare number could mean seconds or milliseconds. */
export function toSeconds(wait: Wait): number {
  const parts = Object.entries(Object(wait)).map(([unit, count]) => (typeof count === "number" ? count * SECONDS[unit as keyof Wait] : NaN));
  if (!parts.length || !parts.every(Number.isFinite)) {
    throw new TypeError(`a wait must be an object such as { minutes: 5 }, with numbers for any of ${Object.keys(SECONDS).join(", ")}`);
  }
  return Math.max(0, parts.reduce((sum, part) => sum + part));
}
