/** The client for a service behind `pushonce run` or `pushonce proxy`. */

export type { BatchOptions, ItemResult } from "./batch.js";
export { NotGuarded, PermanentFailure, StepFailed, Waiting } from "./errors.js";
export type { RouteOptions } from "./options.js";
export { deadLetter, requireGuard, type History, type RequestHeaders, type Run } from "./headers.js";
export type { Message } from "./message.js";
export { once, type Context } from "./once.js";
export type { PublishOptions } from "./publish.js";
export type { Schema } from "./schema.js";
export { signal, signalExisting, type Cancelled, type Key, type Signalled } from "./signal.js";
export { steps, type Step, type StepOptions, type Steps } from "./steps.js";
export type { Json, Stored } from "./value.js";
export type { Time, Wait } from "./wait.js";
