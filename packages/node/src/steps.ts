/** Steps, in the proxy's protocol. */

import { AsyncLocalStorage } from "node:async_hooks";
import { checkFanOut, nameItem, runBatch, type BatchOptions, type ItemId, type ItemResult } from "./batch.js";
import { markAsFatal, PermanentFailure, StepFailed, Waiting } from "./errors.js";
import { readFailure, summarize, toPermanent } from "./failure.js";
import { readHeader, requireGuard, truncate, type RequestHeaders, type Run } from "./headers.js";
import { parseExactly } from "./json.js";
import { Order, requireAwait } from "./order.js";
import { publish, type PublishOptions } from "./publish.js";
import { describeSignal, describeTarget, sendToKey, type Cancelled, type Key, type Signalled } from "./signal.js";
import { IN_TRANSACTION, isInTransaction } from "./transaction.js";
import { findTransport, type Transport } from "./transport.js";
import { describeFailure, encode, isObservable, settle, type Json, type Stored } from "./value.js";
import { describeEnd, readTime, retryAfter, sleep, TOO_EARLY, toSeconds, type Time, type Wait } from "./wait.js";

const MAX_STEPS = 10_000;
const INNER_DEAD_LETTER = "its work returned `deadLetter`, which only the handler can: return a value for it to check";

/** The step whose work is running. */
const outerStep = new AsyncLocalStorage<string>();

export interface StepOptions {
  /** Never rerun the work. The value is null if an earlier run began it and didn't finish. */
  atMostOnce?: boolean;
  /** Whether to record an error of the work as a `PermanentFailure`. After any other, a retry reruns the work. */
  permanent?: (error: unknown) => boolean;
  /** Skips the check for a transaction around the step. */
  allowTransaction?: boolean;
}

type Work<T> = (id: string) => T | PromiseLike<T>;

export interface Step {
  /**
   * Calls `work` once for this message. This run and every retry get the same value, read from its JSON.
   *
   * @param name Unique among the message's steps.
   * @param work Gets an id that is stable across retries. Pass it downstream as the idempotency key.
   * @throws `PermanentFailure` if the work has failed for good, in this run or an earlier one.
   * @throws `StepFailed` if the step can't begin, or its value is not available.
   */
  <T>(name: string, work: Work<T>, options?: StepOptions & { atMostOnce?: false }): Promise<Stored<T>>;
  <T>(name: string, work: Work<T>, options?: StepOptions): Promise<Stored<T> | null>;
}

export interface Steps extends Step {
  readonly run: Run;
  /**
   * Runs the step `name/ID` for each item, and returns each item's result in order. Items are taken as needed, and not kept.
   *
   * A permanent error becomes its item's `failure`. The first other error of the work is thrown once all items have had
   * their turn, and the retry does only the items that failed. No further item begins after a repeated or invalid id, or an
   * error of `items`, `key`, the proxy or the store. The run then fails even if the handler catches it.
   */
  batch<Item, Id extends ItemId, T>(
    name: string,
    items: Iterable<Item> | AsyncIterable<Item>,
    work: (item: Item, id: string) => T | PromiseLike<T>,
    options: BatchOptions<Item, Id>,
  ): Promise<ItemResult<Id, Stored<T>>[]>;
  /**
   * A step that publishes `event` as JSON, and returns the message's id. A crash can make it publish twice, under an id by
   * which the next pushonce handler drops the repeat.
   *
   * @param topic A name in the route's `publish`.
   */
  publish(name: string, topic: string, event: unknown, options?: PublishOptions): Promise<string>;
  /**
   * Waits for up to 366 days, counted from the first call, without holding the request. The route needs `timers`.
   *
   * Until its deadline it throws `Waiting`, and a timer runs the handler again from its start. So put each side effect
   * before it into a step.
   *
   * @param name Unique among the message's steps.
   */
  sleep(name: string, duration: Wait): Promise<void>;
  /** As `sleep`, until a time. The first call's time counts. */
  sleepUntil(name: string, time: Time): Promise<void>;
  /**
   * Waits for the signal `name` to this key, as `sleep` does. One that has come earlier is found.
   *
   * The timeout is a deadline: a signal after it is late. If another wait for `name` follows, use `interimWait`.
   *
   * @returns The signal's unchecked JSON, or true if it has none. Null after the timeout. Every later run gets the same.
   */
  waitFor<T = Json>(name: string, timeout: Wait): Promise<T | null>;
  /** As `waitFor`, for a wait that is not the last. A signal after its timeout counts, and the next wait gets it. */
  interimWait<T = Json>(name: string, timeout: Wait): Promise<T | null>;
  /**
   * A step that sends a signal to the handler of another key. The first value of a name counts, and a key's signals are
   * limited to 32 KiB together.
   *
   * @param consumer That of the waiting handler's route.
   * @returns "late" if `waitFor` has timed out or the key has ended. After any other result the handler gets the signal, but
   * after "delayed" only at its deadline.
   */
  signal(consumer: string, key: Key, name: string, value?: unknown): Promise<Signalled>;
  /** A step that makes another key done, without the rest of its work. An event that comes later is skipped too. */
  cancel(consumer: string, key: Key): Promise<Cancelled>;
  /** Fails the run by throwing `Waiting`, and has a timer retry it later. */
  retryAfter(wait: Wait): Promise<never>;
  /**
   * Declares that the run may succeed although this step fails. The handler still has to catch the step's error. The
   * name of a batch covers its items.
   */
  acceptFailure(name: string): Promise<void>;
  /**
   * Declares that the run may leave out this step, or its items, although an earlier run has finished it. Otherwise such a
   * run looks like a rename or a wrong compensation, and `pushonce failures` may list it. Call it at the handler's start.
   */
  allowSkip(name: string): Promise<void>;
}

/** The steps of one request: `const step = steps(request.headers)`. Throws `NotGuarded` as `requireGuard` does. */
export function steps(headers: RequestHeaders): Steps {
  return trackedSteps(headers, (call) => call);
}

/** Passes the promise of each call through `track`. */
export function trackedSteps(headers: RequestHeaders, track: <T>(call: Promise<T>) => Promise<T>): Steps {
  const direct = findTransport(readHeader(headers, "pushonce-steps"));
  // No request overtakes that for a retry, so even one that isn't awaited keeps its step from being recorded.
  let retried: Promise<unknown> | undefined;
  const order = new Order();
  const transport: Transport = (...request) => {
    const reply = retried ? retried.then(() => direct(...request)) : direct(...request);
    const [method, , query] = request;
    return method === "POST" && query !== "sleep" && query !== "wait" ? order.begin(reply) : reply;
  };
  transport.beforeWork = direct.beforeWork;
  const retry = (wait: Wait) => {
    const asked = retryAfter(direct, toSeconds(wait), outerStep.getStore());
    retried = Promise.allSettled([retried, asked]);
    return track(asked);
  };
  // A step inside an open one may begin beside a sleep, so that the open one can finish.
  const inOrder = <T>(call: () => Promise<T>) => track(outerStep.getStore() === undefined ? order.afterWaits(call) : call());
  const asWait = <T>(call: () => Promise<T>) => track(order.wait(call));
  const outsideTransaction = <T>(name: string, options: { allowTransaction?: boolean } | undefined, call: () => Promise<T>) => {
    if (options?.allowTransaction || !isInTransaction()) return inOrder(call);
    const error = new StepFailed(`${name}: ${IN_TRANSACTION}`);
    return track(reportFailure(transport, error, name).then(() => Promise.reject(error)));
  };
  const step = (name: string, work: Work<unknown>, options: StepOptions = {}) =>
    outsideTransaction(name, options, () => runStep(transport, name, work, options));
  const batch: Steps["batch"] = (name, items, work, options) => {
    // It may begin later, behind a sleep.
    const listed: typeof items = Array.isArray(items) ? items.slice() : items;
    const failRun = (error: unknown) => reportFailure(transport, error);
    return outsideTransaction(name, options, async () => {
      try {
        checkArguments(name, work, options?.permanent);
        checkFanOut(name, options);
        if (Array.isArray(items) || items instanceof Set || items instanceof Map) checkItems(name, listed as Iterable<never>, options.key);
        if ("atMostOnce" in options) throw new TypeError(`${name}: \`batch\` has no \`atMostOnce\``);
      } catch (error) {
        await failRun(error);
        throw error;
      }
      return runBatch(name, listed, options, (step, item) => runStep(transport, step, (id) => work(item, id), options), failRun);
    });
  };
  const publishStep: Steps["publish"] = (name, topic, event, options) =>
    step(name, (id) => publish(transport, id, topic, event, options), { allowTransaction: true });
  const acceptFailure = (name: string) => track(transport("POST", "", "", JSON.stringify({ step: name, accepted: true })).then(() => {}));
  const allowSkip = (name: string) => track(transport("POST", "", "", JSON.stringify({ step: name, may_skip: true })).then(() => {}));
  const waits: Pick<Steps, "sleep" | "sleepUntil" | "waitFor" | "interimWait" | "retryAfter" | "signal" | "cancel"> = {
    sleep: (name, duration) => asWait(() => runSleep(transport, name, () => duration)),
    sleepUntil: (name, time) => asWait(() => runSleep(transport, name, () => readTime(name, time))),
    waitFor: (name, timeout) => requireAwait(name, "waitFor", (check) => asWait(() => runWait(transport, name, timeout, check))),
    interimWait: (name, timeout) => requireAwait(name, "interimWait", (check) => asWait(() => runWait(transport, name, timeout, check, true))),
    retryAfter: retry,
    signal: (consumer, key, name, value) => inOrder(() => runSend<Signalled>(transport, "signal", () => describeSignal(consumer, key, name, value))),
    cancel: (consumer, key) => inOrder(() => runSend<Cancelled>(transport, "cancel", () => describeTarget(consumer, key))),
  };
  return Object.assign(step, { run: requireGuard(headers), batch, publish: publishStep, acceptFailure, allowSkip, ...waits });
}

/** Sends a request with its outer step. If its arguments are invalid, the step `name` has failed. */
async function ask<T>(transport: Transport, name: string, describeRequest: () => object, call: (request: object) => Promise<T>) {
  let request;
  try {
    request = describeRequest();
  } catch (error) {
    await reportFailure(transport, error, truncate(String(name)));
    throw error;
  }
  return call({ ...request, outer: outerStep.getStore() });
}

async function runSleep(transport: Transport, name: string, until: () => Wait | Date): Promise<void> {
  await ask(transport, name, () => describeEnd(name, until()), (request) => sleep(transport, name, "sleep", request));
}

async function runWait(transport: Transport, name: string, timeout: Wait, checkAwait: () => Promise<void>, interim?: true) {
  await checkAwait().catch((error: unknown) => reportFailure(transport, error).then(() => Promise.reject(error)));
  const signal = await ask(transport, name, () => describeEnd(name, timeout), (request) => sleep(transport, name, "wait", { ...request, interim }));
  return signal ? (Object(parseExactly(signal)).value ?? true) : null;
}

function runSend<Result>(transport: Transport, kind: "signal" | "cancel", describeRequest: () => object): Promise<Result> {
  return ask(transport, kind, describeRequest, (request) => sendToKey<Result>(transport, kind, request));
}

/** Tells the proxy that the run has failed, or a step outside of its work. */
export async function reportFailure(transport: Transport, error: unknown, step?: string): Promise<void> {
  await transport("POST", "", "", JSON.stringify({ step, error: summarize(error) })).catch(() => {});
}

/** Checks all ids before the first step runs. */
function checkItems<Item>(name: string, items: Iterable<Item>, key: (item: Item) => ItemId): void {
  const named = new Map<string, Item>();
  for (const item of items) named.set(nameItem(name, key(item), named), item);
  if (named.size > MAX_STEPS) throw new StepFailed(`${name}: it has ${named.size} items, but a key is limited to ${MAX_STEPS} steps: group them`);
}

async function runStep(transport: Transport, name: string, work: Work<unknown>, { atMostOnce, permanent }: StepOptions) {
  try {
    checkArguments(name, work, permanent);
  } catch (error) {
    await reportFailure(transport, error, truncate(String(name)));
    throw error;
  }

  const buildError = (why: string) => markAsFatal(new StepFailed(`${name}: ${why}`));

  function parse(json: string) {
    try {
      return JSON.parse(json || "null");
    } catch {
      throw buildError("the proxy's response is not JSON");
    }
  }

  async function send(method: string, query: string, body = "") {
    const reply = await transport(method, name, query, body);
    if (method === "POST" && reply.status === 422) throw readFailure(parse(reply.body));
    if (reply.status === TOO_EARLY) throw new Waiting(`${name}: the run waits`);
    if ([200, 201, 204].includes(reply.status)) return reply;
    throw buildError(reply.body.trim() || `status ${reply.status}`);
  }

  async function fail(error: unknown): Promise<never> {
    let isPermanent = false;
    try {
      // A nested step's trouble with the proxy says nothing about this work.
      isPermanent = error instanceof PermanentFailure || (!(error instanceof StepFailed) && !!(await permanent?.(error)));
    } finally {
      if (!isPermanent) await send("DELETE", "", summarize(error)).catch(() => {});
    }
    if (!isPermanent) throw error;
    const failure = toPermanent(error);
    await send("PUT", "failed", JSON.stringify({ message: failure.message, type: failure.type }));
    throw failure;
  }

  const outer = outerStep.getStore();
  const begun = await send("POST", atMostOnce ? "at-most-once" : "", outer && JSON.stringify({ outer }));
  if (begun.status !== 201) return parse(begun.body);
  const { id, strict } = parse(begun.body);
  const callWork = async () => {
    transport.beforeWork?.(name);
    return settle(work(id));
  };
  const value = await outerStep.run(name, callWork).then((result) => checkResult(name, result, strict)).catch(fail);
  if ("refusal" in value) {
    // The work has happened, and every delivery would repeat it.
    const why = `${value.refusal}. After the fix, \`pushonce reset KEY --step ${name}\` lets the step run again`;
    await send("PUT", "unserializable", truncate(why));
    throw buildError(why);
  }
  if ("reason" in value) {
    await send("PUT", "unserializable", value.reason);
    throw buildError(
      `the step has run and won't run again, but its value can't be stored: ${value.reason}. ` +
        "Return only what later steps need, then use `pushonce reset --skip-step`",
    );
  }
  await send("PUT", "", value.json);
  return parse(value.json);
}

/** Throws an error of the work, if it has returned without having had its effect. */
function checkResult(name: string, result: unknown, strict: boolean | undefined): ReturnType<typeof encode> | { refusal: string } {
  if (isObservable(result)) {
    throw new StepFailed(`${name}: its work returned an Observable, which has not run: wrap it in \`lastValueFrom\``);
  }
  if (Object.hasOwn(Object(result), "pushonce-dead-letter")) return { refusal: INNER_DEAD_LETTER };
  const value = encode(result);
  if (!strict) return value;
  const status = "json" in value ? value.badStatus : undefined;
  const failure = status === undefined ? describeFailure(result) : `its HTTP request returned ${status}`;
  if (failure) throw new StepFailed(`${name}: ${failure}`);
  // A retry would repeat the items that have succeeded.
  if (Array.isArray(result) && result.some((item) => describeFailure(item))) return { refusal: "some of its items have failed: use `step.batch`" };
  return value;
}

function checkArguments(name: unknown, work: unknown, permanent: unknown) {
  if (typeof name !== "string") throw new TypeError("the name of a step must be a string");
  if (!name) throw new StepFailed("the name of a step must not be empty");
  if (typeof work !== "function") {
    throw new TypeError(`${name}: the work of a step must be a function, such as \`(id) => pay(order, id)\``);
  }
  if (permanent === undefined) return;
  if (typeof permanent !== "function" || permanent === Error || permanent.prototype instanceof Error) {
    throw new TypeError(`${name}: \`permanent\` must be a predicate, such as \`(error) => error instanceof Declined\``);
  }
}
