/** What the proxy is told about an error, and what a retry gets back of a permanent one. */

import { PermanentFailure } from "./errors.js";
import { truncate } from "./headers.js";

/** The proxy stores no more of an attempt's error, so a longer summary would lose its end. */
const MAX_SUMMARY_BYTES = 500;
/** A line of a stack trace, with its folder, file and line. */
const FRAME = /^ +at (?:async )?(?:.*? \()?(.*[/\\])([^/\\:?\n]{1,200})(?:\?.*)?:(\d+):\d+\)?$/gm;
const LIBRARY = /^node:|(^|[/\\])node_modules[/\\]/;
const UNCAUGHT = ". Every retry gets this failure, so catch `PermanentFailure` (not the original class) and test its `type`";

/** Such as `TypeError: no total (app.ts:12)`. */
export function summarize(error: unknown): string {
  const { type, message, stack } = describe(error);
  const end = `${isRecorded(error) ? UNCAUGHT : ""}${locate(stack)}`;
  return truncate(`${type}: ${message}`, end ? Math.max(0, MAX_SUMMARY_BYTES - Buffer.byteLength(end)) : undefined) + end;
}

/** The failure to record for an error of a step's work. */
export function toPermanent(cause: unknown): PermanentFailure {
  const { type, message } = describe(cause);
  return Object.assign(new PermanentFailure(truncate(message || type), { cause }), { type: isRecorded(cause) ? cause.type : truncate(type) });
}

/** The failure that an earlier run has recorded. */
export function readFailure({ message, type }: { message: string; type?: string | null }): PermanentFailure {
  const cause = Object.assign(new Error(message), type && { name: type });
  return Object.assign(new PermanentFailure(message, { cause }), { type: type ?? undefined });
}

/** Whether a step has thrown it. One that the user has constructed has no `type`. */
function isRecorded(error: unknown): error is PermanentFailure {
  return error instanceof PermanentFailure && error.constructor === PermanentFailure && "type" in error;
}

/** Anything can be thrown, even a value that has no string form. */
function describe(error: unknown): { type: string; message: string; stack: string } {
  try {
    const thrown = Object(error);
    const message = String(thrown.message ?? error);
    // The message may quote another stack trace.
    const stack = String(thrown.stack).replace(message.includes("\n") ? message : "", "");
    return { type: String(thrown.constructor.name), message, stack };
  } catch {
    return { type: typeof error, message: "", stack: "" };
  }
}

/** Finds the innermost frame of the user's code. This package's folder is read from a trace, because a bundle may lack `__dirname`. */
function locate(stack: string): string {
  const [own] = String(new Error().stack).matchAll(FRAME);
  const frame = [...stack.matchAll(FRAME)].find(([, folder = ""]) => folder !== own?.[1] && !LIBRARY.test(folder));
  return frame ? ` (${frame[2]}:${frame[3]})` : "";
}
