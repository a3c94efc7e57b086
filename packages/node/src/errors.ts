/** The step can't begin, or its value is not available. Let the request fail, so that the message is retried. */
export class StepFailed extends Error {
  override name = "StepFailed";
}

/** The request didn't come through a route of the proxy. */
export class NotGuarded extends StepFailed {
  override name = "NotGuarded";
}

/**
 * Throw it in a step's work to record that the step failed for good. The step then throws it in this run and in every
 * retry: always this class, never a subclass, with the first 1,000 bytes of the message.
 */
export class PermanentFailure extends Error {
  override name = "PermanentFailure";
  /**
   * The name of the class of the work's error, which is the same in every run. Test it instead of `cause`, which in a retry
   * is a plain `Error` with this name and the message. Undefined if the failure was recorded without it.
   */
  declare type?: string | undefined;
}

/** Ends a run that sleeps, or has asked for a later retry. Rethrow it if you catch it: `once` ends the run. */
export class Waiting extends StepFailed {
  override name = "Waiting";
}

/** The run has failed, so the framework must roll back as for any error. */
export class Retrying extends Waiting {}

const fatal = new WeakSet<object>();

/** For an error of the proxy or the store, and not of a step's work. */
export function markAsFatal(error: StepFailed): StepFailed {
  fatal.add(error);
  return error;
}

/** Whether a batch stops at this error. A step's work may wrap the error of an inner step. */
export function isFatal(error: unknown): boolean {
  return [error, Object(error).cause].some((it) => it instanceof Waiting || fatal.has(it));
}

/** With the status of a client error, Express, Fastify and Hono don't report it to error trackers such as Sentry. */
export function markAsExpected(error: Retrying): Retrying {
  return Object.assign(error, { status: 429, statusCode: 429, getResponse: () => new Response(error.message, { status: 429 }) });
}
