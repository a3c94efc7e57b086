/** The headers that the proxy adds to a request, and the one that it reads from a response. */

import { NotGuarded } from "./errors.js";
import { findTransport } from "./transport.js";

const MAX_MESSAGE_BYTES = 1000;

/** The request headers of Node.js or of the Fetch API. */
export type RequestHeaders = { get(name: string): string | null | undefined } | Record<string, unknown>;

export type History = "fresh" | "failed" | "unknown";

/** One attempt at a message. A keyless message on an `allow-unguarded` route has only `isReplay`. */
export interface Run {
  /** A downstream idempotency key, stable across retries. */
  readonly effectId: string | undefined;
  /** The run's number, from 1. */
  readonly attempt: number | undefined;
  /** How the previous run ended. */
  readonly history: History | undefined;
  /** The fencing token, which has 64 bits. */
  readonly fence: bigint | undefined;
  /** Whether `pushonce replay` started the run. `requireGuard` always sets it. */
  readonly isReplay?: boolean;
  /** Under `newest`, whether another event with the same version has begun. `requireGuard` always sets it. */
  readonly isTie?: boolean;
  /** The calendar period in the route's key, such as `2026-10-25`. A retry after midnight still has it. */
  readonly period?: string | undefined;
}

/** Returns the request's run. Throws `NotGuarded` unless the request came through a route of the proxy. */
export function requireGuard(headers: RequestHeaders): Run {
  findTransport(readHeader(headers, "pushonce-steps"));
  const history = readHeader(headers, "pushonce-history");
  return {
    effectId: readHeader(headers, "pushonce-effect-id"),
    attempt: readNumber(headers, "pushonce-attempt", Number),
    history: history === undefined || history === "fresh" || history === "failed" ? history : "unknown",
    fence: readNumber(headers, "pushonce-fence", BigInt),
    isReplay: readHeader(headers, "pushonce-replay") === "true",
    isTie: readHeader(headers, "pushonce-tie") === "true",
    period: readHeader(headers, "pushonce-period"),
  };
}

/**
 * Response headers that reject the message for good. The reason is cut to 1,000 bytes. `%` and everything but printable
 * ASCII is percent-encoded.
 */
export function deadLetter(reason: string): { "pushonce-dead-letter": string } {
  const encoded = truncate(reason).trim().replace(/%|[^ -~]/gu, encodeURIComponent);
  return { "pushonce-dead-letter": encoded || "rejected" };
}

export function truncate(message: string, limit = MAX_MESSAGE_BYTES): string {
  const bytes = Buffer.alloc(limit);
  return bytes.toString("utf8", 0, bytes.write(message));
}

export function readHeader(headers: RequestHeaders, name: string): string | undefined {
  if (typeof headers !== "object" || headers === null) throw new TypeError("expected `request.headers`");
  const value: unknown =
    typeof headers.get === "function"
      ? headers.get(name)
      : Object.entries(headers).find(([key]) => key.toLowerCase() === name)?.[1];
  return value?.toString();
}

function readNumber<T>(headers: RequestHeaders, name: string, parse: (digits: string) => T): T | undefined {
  const value = readHeader(headers, name);
  if (value === undefined) return undefined;
  if (!/^\d+$/.test(value)) throw new NotGuarded(`the header \`${name}\` is not a number`);
  return parse(value);
}
