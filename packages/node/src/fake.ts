/**
 * A fake of the proxy for unit tests. Handlers keep their real `steps`.
 *
 * It is frozen: it gets no further rules of the proxy, because `rehearse` runs the real one.
 */

import { AsyncLocalStorage } from "node:async_hooks";
import { createHash, randomUUID } from "node:crypto";
import { subscribe } from "node:diagnostics_channel";
import { types } from "node:util";
import type { SentMessage } from "./message.js";
import { readRoute, type Route } from "./route.js";
import type { Signalled } from "./signal.js";
import { fakeRuns, NEWEST_FAKE, type Reply, type Transport } from "./transport.js";
import type { Json } from "./value.js";

const NO_CONTENT = { status: 204, body: "" };
const ASLEEP = { status: 425, body: "the run waits" };
export const RUN_ENDED = { status: 410, body: "this run has ended, so it has no more steps" };

/** The fake that the current test has created or called, or "any" in a request to one of this process's servers. */
const usedFake = new AsyncLocalStorage<FakeProxy | "any">();
subscribe("http.server.request.start", () => usedFake.enterWith("any"));

/** Under Jest and Vitest, whose tests can share an async context. */
function findTestName(): unknown {
  return Object(Reflect.get(globalThis, Symbol.for("$$jest-matchers-object"))).state?.currentTestName;
}

interface Report {
  step?: string;
  accepted?: boolean;
  may_skip?: boolean;
  ended?: boolean;
  error?: string;
  dead_letter?: string;
  status?: number;
  retry_after?: number;
  outer?: string;
}

export interface FakeProxyOptions {
  /** What a handler with `once` gets as the message's data: bytes, or a value that is encoded as JSON. */
  data?: unknown;
  /** Those of the handler's `message`, whose id and publish time are the same in each delivery. */
  attributes?: Record<string, string>;
  /** `step.run.period`. If the key of `route` has a calendar period, the default is that of 15 January 2026. */
  period?: string;
  /** Whether the client acts as on a `strict` route, where a step's name can be used only once in a run. */
  strict?: boolean;
  /** The path of a route in `routes`, from which it takes `strict`, `timers` and the topics of `publish`. */
  route?: string;
  /** The proxy's file. The default is `routes.toml`. */
  routes?: string;
}

/**
 * Keeps the steps of one message in memory: `request(app).post("/orders").set(fake.deliver())`. It deduplicates
 * steps, but not deliveries, and checks no keys and no limits. `rehearse` does.
 */
export class FakeProxy {
  /** The steps whose work has begun, in order, over all deliveries. */
  readonly ran: string[] = [];
  /** Each event of `step.publish`, with repeats. */
  readonly published: { id: string; topic: string; data: Json; orderingKey: string | null }[] = [];
  /** Each `step.signal`, and each top-level `signal` of the test whose newest fake this is. A key is a list of its parts as strings. */
  readonly signalled: { consumer: string; key: string[]; name: string; value: Json }[] = [];
  /** Each `step.cancel`. */
  readonly cancelled: { consumer: string; key: string[] }[] = [];
  /** The sleep or the wait that has ended the last run. At the next `deliver` it is over, or has timed out. */
  sleeping: string | undefined;
  /** The seconds of that sleep, or the timeout of that wait. */
  sleepingFor: number | undefined;
  /** The seconds after which the last run has asked for a retry. */
  retryAfter: number | undefined;
  /** Each `waitFor`, as the number of earlier waits for its signal, a space and its name. */
  readonly #deadlines = new Set<string>();
  readonly #slept = new Set<string>();
  readonly #signals = new Map<string, string>();
  readonly #timeouts = new Map<string, number>();
  readonly #replayedTimeouts = new Map<string, number>();
  readonly #sent = new Set<string>();
  readonly #asking = new Set<string>();
  readonly #outer = new Map<string, string | undefined>();
  readonly #id = randomUUID();
  readonly #crashes = new Set<string>();
  readonly #open = new Set<string>();
  readonly #replays = new Map<string, Reply>();
  readonly #returned = new Set<string>();
  readonly #data: string;
  readonly #message: SentMessage;
  readonly #period: string | undefined;
  readonly #isStrict: boolean;
  readonly #route: Route | undefined;
  readonly #failedSteps = new Set<string>();
  readonly #acceptedSteps = new Set<string>();
  #reports: Report = {};
  #attempt = 0;
  #runsBeforeWait = 0;
  #test = findTestName();
  #isUnused = true;
  #hasCrashed = false;

  constructor(options: FakeProxyOptions = {}) {
    const { data, attributes, period, strict = false, route, routes = "routes.toml" } = options;
    this.#route = route === undefined ? undefined : readRoute(routes, route);
    this.#data = Buffer.from(toBytes(data)).toString("base64");
    const [id, time] = [String(parseInt(this.effectId("").slice(0, 13), 16)), new Date()];
    this.#message = { id, publish_time: time.toISOString(), attributes: { ...attributes } };
    this.#period = period ?? this.#route?.period;
    this.#isStrict = strict || (this.#route?.isStrict ?? false);
    const receive: Transport = async (_method, _name, _query, body) => ({ status: 200, body: JSON.stringify({ result: this.#receive(body) }) });
    fakeRuns.set(NEWEST_FAKE, Object.assign(receive, { isInUse: () => this.#isInUse() }));
    usedFake.enterWith(this);
  }

  /** How the last run of a handler with `once` has ended. Undefined if no handler has ended since `deliver`. */
  get outcome(): "ran" | "failed" | "waiting" | "dead-lettered" | undefined {
    const { error, dead_letter: reason, status } = this.#reports;
    if (this.sleeping || (this.retryAfter !== undefined && this.#route?.hasTimers !== false)) return "waiting";
    if (reason !== undefined) return "dead-lettered";
    if (error !== undefined || this.#hasCrashed || this.retryAfter !== undefined) return "failed";
    if (status === undefined) return undefined;
    const isAccepted = (step: string) => covers(this.#acceptedSteps, step);
    return status >= 200 && status < 300 && (!this.#isStrict || [...this.#failedSteps].every(isAccepted)) ? "ran" : "failed";
  }

  /** The JSON value of each finished step. */
  get values(): Record<string, Json> {
    const finished = [...this.#replays].filter(([, { status }]) => status === 200);
    return Object.fromEntries(finished.map(([name, { body }]) => [name, JSON.parse(body)]));
  }

  /** Ends the previous run, and returns the request headers of the next. The options set `Run.isReplay` and `isTie`. */
  deliver({ replay = false, tie = false }: { replay?: boolean; tie?: boolean } = {}): Record<string, string> {
    this.#noteUse();
    // As in the proxy, a sleep or a wait starts the count again.
    if (this.sleeping) this.#runsBeforeWait = this.#attempt;
    const attempt = ++this.#attempt;
    const history = attempt === this.#runsBeforeWait + 1 ? "fresh" : this.#hasCrashed ? "unknown" : "failed";
    if (this.sleeping) this.#slept.add(this.sleeping);
    if (this.sleeping && !this.#signals.has(this.sleeping)) increment(this.#timeouts, this.sleeping);
    this.#replayedTimeouts.clear();
    this.sleeping = this.sleepingFor = this.retryAfter = undefined;
    this.#reports = {};
    this.#failedSteps.clear();
    this.#acceptedSteps.clear();
    this.#asking.clear();
    this.#hasCrashed = false;
    this.#open.clear();
    this.#returned.clear();
    const url = `fake:${randomUUID()}`;
    const transport: Transport = async (...request) => (attempt === this.#attempt ? this.#respond(...request) : RUN_ENDED);
    fakeRuns.set(url, Object.assign(transport, { isFake: true }));
    return {
      "pushonce-steps": url,
      "pushonce-effect-id": this.effectId("effect"),
      "pushonce-attempt": String(attempt - this.#runsBeforeWait),
      "pushonce-history": history,
      "pushonce-fence": String(attempt),
      ...(replay && { "pushonce-replay": "true" }),
      ...(tie && { "pushonce-tie": "true" }),
      ...(this.#period && { "pushonce-period": this.#period }),
    };
  }

  /** Sends a signal, which the next `deliver` finds. Throws if its `waitFor` has timed out. */
  signal(name: string, value: unknown = null): void {
    if (this.#signals.has(name)) return;
    if (this.#hasTimedOut(name)) throw new Error(`the signal \`${name}\` is late`);
    this.#signals.set(name, JSON.stringify({ value }));
  }

  /** The id that the work of this step gets. */
  effectId(step: string): string {
    return createHash("sha256").update(this.#id).update(step).digest("hex");
  }

  /** Ends the next run that reaches this step, before its work. */
  crashBefore(step: string): void {
    this.#crashes.add(`POST ${step}`);
  }

  /** Ends the next run that does this step, between its work and its checkpoint. */
  crashDuring(step: string): void {
    this.#crashes.add(`PUT ${step}`);
  }

  #noteUse(): void {
    [this.#test, this.#isUnused] = [findTestName(), false];
    usedFake.enterWith(this);
  }

  /** An unused fake may come from a hook, whose async context doesn't reach its test. */
  #isInUse(): boolean {
    return this.#test === undefined ? this.#isUnused || usedFake.getStore() !== undefined : this.#test === findTestName();
  }

  #respond(method: string, name: string, query: string, body: string): Reply {
    this.#hasCrashed ||= this.#crashes.delete(`${method} ${name}`);
    if (this.#hasCrashed) return RUN_ENDED;
    if (!name && query === "publish") {
      const { ordering_key: orderingKey, ...event } = JSON.parse(body);
      if (this.#route && !this.#route.topics.includes(event.topic)) return { status: 400, body: "the route's `publish` has no such topic" };
      return { status: 200, body: JSON.stringify({ message_id: String(this.published.push({ ...event, orderingKey })) }) };
    }
    if (!name && (query === "signal" || query === "cancel")) return this.#send(query, body);
    if (!name && body) this.#noteReport(JSON.parse(body));
    if (!name) return method === "GET" ? { status: 200, body: JSON.stringify({ data: this.#data, message: this.#message }) } : NO_CONTENT;
    const request = method === "POST" ? JSON.parse(body || "{}") : undefined;
    if (query === "wait" && this.sleeping) return { status: 409, body: "a wait for a signal can't run beside another wait or a sleep" };
    if (request && !request.outer && (this.sleeping || this.retryAfter !== undefined)) return ASLEEP;
    if (request) this.#outer.set(name, request.outer);
    if (query === "sleep" || query === "wait") return this.#sleep(name, request, query === "wait");
    if (method === "POST") {
      const reply = this.#begin(name, query === "at-most-once");
      this.#failedSteps[reply.status === 409 ? "add" : "delete"](name);
      return reply;
    }
    if (method === "DELETE" || query === "unserializable") this.#failedSteps.add(name);
    this.#open.delete(name);
    if (method === "PUT" && this.#asking.has(name)) return ASLEEP;
    if (method === "DELETE") this.#returned.delete(name);
    if (query === "unserializable") {
      this.#replays.set(name, { status: 409, body: `the step has run, but its value was not stored: ${body}` });
    } else if (method === "PUT") {
      this.#replays.set(name, { status: query === "failed" ? 422 : 200, body });
    }
    return NO_CONTENT;
  }

  #noteReport(report: Report): void {
    const { step: reported, accepted, retry_after: delay, outer } = report;
    if (reported === undefined) this.#reports = { ...this.#reports, ...report };
    else if (!report.may_skip) (accepted ? this.#acceptedSteps : this.#failedSteps).add(reported);
    if (delay === undefined) return;
    this.retryAfter = Math.max(delay, this.retryAfter ?? 0);
    for (let step = outer; step && !this.#asking.has(step); step = this.#outer.get(step)) this.#asking.add(step);
  }

  #send(kind: "signal" | "cancel", body: string): Reply {
    const { outer, ...request } = JSON.parse(body);
    if (!outer && (this.sleeping || this.retryAfter !== undefined)) return ASLEEP;
    const target = JSON.stringify({ ...request, value: null });
    if (!this.#sent.has(target)) (kind === "signal" ? this.signalled : this.cancelled).push(request);
    this.#sent.add(target);
    return { status: 200, body: JSON.stringify({ result: kind === "signal" ? "sent" : "unfinished" }) };
  }

  /** A signal from outside a run. The fake has no keys, so its waits get each one to its consumer. */
  #receive(body: string): Signalled | "not-found" {
    this.#noteUse();
    const { existing_key: existing, ...sent } = JSON.parse(body);
    if (existing && !this.#attempt) return "not-found";
    const request: FakeProxy["signalled"][number] = { consumer: sent.consumer, key: existing, ...sent };
    const { consumer, name, value } = request;
    const target = JSON.stringify({ ...request, value: null });
    const isRepeat = this.#sent.has(target);
    if (!isRepeat) this.signalled.push(request);
    this.#sent.add(target);
    if (consumer !== (this.#route?.consumer ?? consumer)) return isRepeat ? "already-sent" : "sent";
    if (this.#signals.has(name)) {
      const isForOtherKey = !isRepeat && this.signalled.some((other) => other !== request && other.name === name);
      return isForOtherKey ? "sent" : "already-sent";
    }
    if (this.#hasTimedOut(name) || this.outcome === "ran") return "late";
    this.signal(name, value);
    return "sent";
  }

  #hasTimedOut(name: string): boolean {
    return this.#deadlines.has(`${(this.#timeouts.get(name) ?? 0) - 1} ${name}`) && this.sleeping !== name;
  }

  #sleep(name: string, { outer, seconds, until, interim }: { outer?: string; seconds?: number; until?: string; interim?: true }, awaitsSignal: boolean): Reply {
    if (this.#route?.hasTimers === false) return { status: 409, body: "the route can't wait: set `timers` in the proxy" };
    if (outer) return { status: 409, body: "a sleep can't be inside another step" };
    if (this.#returned.has(name)) return { status: 409, body: "this run has already used its name. Give each sleep and each signal its own" };
    const left = seconds ?? (Date.parse(until ?? "") - Date.now()) / 1000;
    if (awaitsSignal) return this.#wait(name, left, interim);
    this.#returned.add(name);
    if (this.#slept.has(name) || left <= 0) return NO_CONTENT;
    [this.sleeping, this.sleepingFor] = [name, left];
    return ASLEEP;
  }

  #wait(name: string, left: number, isInterim = false): Reply {
    const round = this.#replayedTimeouts.get(name) ?? 0;
    if (!isInterim) this.#deadlines.add(`${round} ${name}`);
    if (this.#replayedTimeouts.get(name) === this.#timeouts.get(name)) {
      const signal = this.#signals.get(name);
      if (signal) {
        this.#returned.add(name);
        return { status: 200, body: signal };
      }
      if (left > 0) {
        [this.sleeping, this.sleepingFor] = [name, left];
        return ASLEEP;
      }
      increment(this.#timeouts, name);
    }
    increment(this.#replayedTimeouts, name);
    return NO_CONTENT;
  }

  #begin(name: string, atMostOnce: boolean): Reply {
    if (this.#open.has(name)) return { status: 409, body: "a step of this name is already running" };
    if (this.#isStrict && this.#returned.has(name)) return { status: 409, body: "this run has already used its name" };
    this.#returned.add(name);
    const replay = this.#replays.get(name);
    if (replay === NO_CONTENT && !atMostOnce) return { status: 409, body: "the step was begun as at-most-once" };
    if (replay) return replay;
    if (atMostOnce) this.#replays.set(name, NO_CONTENT);
    this.#open.add(name);
    this.ran.push(name);
    return { status: 201, body: JSON.stringify({ id: this.effectId(name), strict: this.#isStrict }) };
  }
}

/** Bytes stay as they are, and any other value is encoded as JSON. */
export function toBytes(data: unknown): Uint8Array {
  return types.isUint8Array(data) ? data : Buffer.from(JSON.stringify(data) ?? "");
}

/** Whether one of the names is this step, or its fan-out. */
function covers(names: Iterable<string>, step: string): boolean {
  return [...names].some((name) => step === name || step.startsWith(`${name}/`));
}

function increment(counts: Map<string, number>, name: string): void {
  counts.set(name, (counts.get(name) ?? 0) + 1);
}
