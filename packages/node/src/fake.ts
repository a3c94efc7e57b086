/** A proxy for unit tests. The packaged proxy keeps its message in memory, so it follows production's rules. */

import { AsyncLocalStorage } from "node:async_hooks";
import { randomUUID } from "node:crypto";
import { subscribe } from "node:diagnostics_channel";
import { resolve } from "node:path";
import { types } from "node:util";
import { MessageChannel, receiveMessageOnPort, Worker, type MessagePort } from "node:worker_threads";
import { findBinary } from "./child.js";
import { fakeRuns, NEWEST_FAKE, type Reply, type Transport } from "./transport.js";
import type { Json } from "./value.js";
import { TOO_EARLY } from "./wait.js";

/** Runs in a thread, so that a test can block on a reply. Without variables, the proxy can't reach the developer's store. */
const RELAY = `
  const { binary, port, replied } = require("node:worker_threads").workerData;
  const child = require("node:child_process").spawn(binary, ["rehearse", "--fake"], { env: {}, stdio: ["pipe", "pipe", "inherit"] });
  const reply = (line) => (port.postMessage(line), Atomics.store(replied, 0, 1), Atomics.notify(replied, 0));
  const fail = () => reply('{"error": "the proxy of FakeProxy has exited"}');
  require("node:readline").createInterface({ input: child.on("error", fail).stdout }).on("line", reply).on("close", fail);
  port.on("message", (line) => (child.stdin.writable ? child.stdin.write(line + "\\n") : fail()));
`;
let relay: { port: MessagePort; replied: Int32Array } | undefined;

/** The fake that the current test has created or called, or "any" in a request to one of this process's servers. */
const usedFake = new AsyncLocalStorage<FakeProxy | "any">();
subscribe("http.server.request.start", () => usedFake.enterWith("any"));

/** Under Jest and Vitest, whose tests can share an async context. */
function findTestName(): unknown {
  return Object(Reflect.get(globalThis, Symbol.for("$$jest-matchers-object"))).state?.currentTestName;
}

export interface FakeProxyOptions {
  /** What a handler with `once` gets as the message's data: bytes, or a value that is encoded as JSON. */
  data?: unknown;
  /** Those of the handler's `message`, whose id and publish time are the same in each delivery. */
  attributes?: Record<string, string>;
  /** `step.run.period`. If the key of `route` has a calendar period, the default is that of 15 January 2026. */
  period?: string;
  /** Whether the route is `strict`. The default is the route's setting, or true without a route. */
  strict?: boolean;
  /** The path of a route in `routes`, from which it takes `strict`, `timers` and the topics of `publish`. */
  route?: string;
  /** The proxy's file. The default is `routes.toml`. */
  routes?: string;
}

interface State {
  outcome: string | null;
  ran: string[];
  values: Record<string, Json>;
  published: { id: string; topic: string; data: Json; ordering_key: string | null }[];
  signalled: { consumer: string; key: string[]; name: string; value: Json }[];
  cancelled: { consumer: string; key: string[] }[];
  sleeping: string | null;
  sleeping_for: number | null;
  retry_after: number | null;
}

/** Delivers one message when the test asks: `request(app).post("/orders").set(fake.deliver())`. It applies no key rule. `rehearse` does. */
export class FakeProxy {
  readonly #fake: number;
  #test = findTestName();
  #isUnused = true;

  constructor({ data, attributes = {}, period, strict, route, routes = "routes.toml" }: FakeProxyOptions = {}) {
    const options = { data: Buffer.from(toBytes(data)).toString("base64"), attributes, period, strict, route, routes: resolve(routes) };
    this.#fake = (ask("new", options) as { fake: number }).fake;
    const receive: Transport = (...request) => (this.#noteUse(), this.#send("/signals", request));
    fakeRuns.set(NEWEST_FAKE, Object.assign(receive, { isInUse: () => this.#isInUse() }));
    usedFake.enterWith(this);
  }

  /** How the last delivery has ended, such as "ran", "failed" or "waiting". Undefined until a handler with `once` has ended. */
  get outcome(): string | undefined {
    return this.#state.outcome ?? undefined;
  }

  /** The steps whose work has begun, in order, over all deliveries. */
  get ran(): string[] {
    return this.#state.ran;
  }

  /** The JSON value of each finished step. */
  get values(): State["values"] {
    return this.#state.values;
  }

  /** Each event of `step.publish`, with repeats. */
  get published(): { id: string; topic: string; data: Json; orderingKey: string | null }[] {
    return this.#state.published.map(({ ordering_key: orderingKey, ...event }) => ({ ...event, orderingKey }));
  }

  /** Each `step.signal`, and each top-level `signal` of the test whose newest fake this is. A key is a list of its parts as strings. */
  get signalled(): State["signalled"] {
    return this.#state.signalled;
  }

  /** Each `step.cancel`. */
  get cancelled(): State["cancelled"] {
    return this.#state.cancelled;
  }

  /** The sleep or the wait that has ended the last run. At the next `deliver` it is over, or has timed out. */
  get sleeping(): string | undefined {
    return this.#state.sleeping ?? undefined;
  }

  /** The seconds of that sleep, or the timeout of that wait. */
  get sleepingFor(): number | undefined {
    return this.#state.sleeping_for ?? undefined;
  }

  /** The seconds after which the last run has asked for a retry. */
  get retryAfter(): number | undefined {
    return this.#state.retry_after ?? undefined;
  }

  /**
   * Ends the previous run, and returns the request headers of the next. The options set `Run.isReplay` and `isTie`.
   * Once the message is done, the headers make `once` skip the handler.
   */
  deliver({ replay = false, tie = false }: { replay?: boolean; tie?: boolean } = {}): Record<string, string> {
    this.#noteUse();
    const { headers } = ask("deliver", { fake: this.#fake, replay, tie }) as { headers: Record<string, string> };
    const url = `fake:${randomUUID()}`;
    const transport: Transport = (...request) => this.#send(headers["pushonce-steps"], request);
    fakeRuns.set(url, Object.assign(transport, { isFake: true }));
    return { ...headers, "pushonce-steps": url };
  }

  /** Sends a signal, which the next `deliver` finds. Throws if its `waitFor` has timed out. */
  signal(name: string, value: unknown = null): void {
    ask("signal", { fake: this.#fake, name, value });
  }

  /** The id that the work of this step gets. */
  effectId(step: string): string {
    return (ask("effect_id", { fake: this.#fake, step }) as { id: string }).id;
  }

  /** Ends the next run that reaches this step, before its work. */
  crashBefore(step: string): void {
    ask("crash", { fake: this.#fake, step, is_during: false });
  }

  /** Ends the next run that does this step, between its work and its checkpoint. */
  crashDuring(step: string): void {
    ask("crash", { fake: this.#fake, step, is_during: true });
  }

  get #state(): State {
    return ask("state", { fake: this.#fake }) as State;
  }

  #send(url: string | undefined, [method, name, query, body]: Parameters<Transport>): Promise<Reply> {
    if (!url) return Promise.resolve({ status: TOO_EARLY, body: "the message is done" });
    return Promise.resolve(ask("step", { fake: this.#fake, step: { url, method, name, query, body: body || "" } }) as Reply);
  }

  #noteUse(): void {
    [this.#test, this.#isUnused] = [findTestName(), false];
    usedFake.enterWith(this);
  }

  /** An unused fake may come from a hook, whose async context doesn't reach its test. */
  #isInUse(): boolean {
    return this.#test === undefined ? this.#isUnused || usedFake.getStore() !== undefined : this.#test === findTestName();
  }
}

function ask(op: string, members: object): unknown {
  const { port, replied } = (relay ??= startRelay());
  Atomics.store(replied, 0, 0);
  port.postMessage(JSON.stringify({ op, ...members }, (_, value: unknown) => (typeof value === "string" ? Buffer.from(value).toString() : value)));
  Atomics.wait(replied, 0, 0);
  const reply = JSON.parse(receiveMessageOnPort(port)?.message as string) as { error?: string };
  if (reply.error !== undefined) throw new Error(reply.error);
  return reply;
}

function startRelay(): NonNullable<typeof relay> {
  const [{ port1, port2 }, replied] = [new MessageChannel(), new Int32Array(new SharedArrayBuffer(4))];
  const workerData = { binary: findBinary(), port: port2, replied };
  new Worker(RELAY, { eval: true, execArgv: [], workerData, transferList: [port2] }).unref();
  return { port: port1, replied };
}

/** Bytes stay as they are, and any other value is encoded as JSON. */
export function toBytes(data: unknown): Uint8Array {
  return types.isUint8Array(data) ? data : Buffer.from(JSON.stringify(data) ?? "");
}
