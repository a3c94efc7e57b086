/** Runs the packaged proxy as the child of a rehearsal. The proxy's README has the protocol. */

import { spawn, type ChildProcessByStdio } from "node:child_process";
import type { Readable, Writable } from "node:stream";
import type { AppResponse } from "./app.js";
import { findBinary } from "./child.js";
import type { Sent } from "./effects.js";
import { summarize } from "./failure.js";
import { fakeRuns, REHEARSED_SIGNALS, type Reply, type Transport } from "./transport.js";

const RUN_ENDED = { status: 410, body: "this run has ended, so it has no more steps" };
/** A crashed run may catch the error and try again without limit, under one name or under new ones. */
const [MAX_TRIES_AFTER_CRASH, MAX_CALLS_AFTER_CRASH] = [10, 1000];

export interface Seen {
  timeline: { at: { secs: number }; event: string; step: string | null }[];
  dead_letters: string[];
  late: [step: string, event: string][];
}

type Reset = { ask: "reset"; id: number; failing_step: string | null; failing_call: number | null };
type Call = { ask: "call"; id: number; event: number; headers: Record<string, string> };
type End = { ask: "end"; passed?: unknown; failed?: string; invalid?: string };
type Ask = Reset | Call | End | ({ id: number } & ({ ask: "effects"; sent: Sent[] } | { ask: "arrive"; event: number } | { ask: "check"; history: Seen }));
type StepReply = Reply & { has_crashed?: boolean };

/**
 * Call it at the start of a fake's method, with the transient error that the real provider throws. For each such call, one
 * history of `rehearse` throws that error once. This finds an error that a step swallows, or takes for a permanent one.
 *
 * Outside a rehearsal it does nothing. It works in any callback, so a process must run one rehearsal at a time.
 */
export function mayFail(error: unknown): void {
  if (fakeRuns.get(REHEARSED_SIGNALS)?.countCall?.()) throw error;
}

export class Engine {
  readEffects = async (): Promise<string[]> => [];
  readonly ended: Promise<unknown>;
  readonly #child: ChildProcessByStdio<Writable, Readable, null>;
  readonly #asks: Ask[] = [];
  readonly #replies = new Map<number, (reply: StepReply) => void>();
  readonly #urls = [REHEARSED_SIGNALS];
  #onAsk = () => {};
  #sent = 0;
  #hasExited = false;
  /** Set while a history is played. */
  #plan: Reset | undefined;
  #lastStep: string | null = null;
  #calls: (string | null)[] = [];
  #atCrash: Promise<string[] | undefined> | undefined;
  #aroundCrashes: string[][][] = [];

  constructor(start: object) {
    const line = `${JSON.stringify(start)}\n`;
    // Without variables, it can't reach the developer's store, secrets or credentials.
    this.#child = spawn(findBinary(), ["rehearse"], { env: {}, stdio: ["pipe", "pipe", "inherit"] });
    this.ended = new Promise((resolve) => this.#child.on("error", resolve).on("close", resolve)).then((why) => {
      this.#hasExited = true;
      this.#receive({ ask: "end", failed: `the rehearsal's proxy has exited: ${String(why)}` });
      for (const resolve of this.#replies.values()) resolve(RUN_ENDED);
    });
    let rest = "";
    this.#child.stdout.setEncoding("utf8").on("data", (chunk: string) => {
      const lines = chunk.split("\n");
      lines[0] = rest + lines[0];
      rest = lines.pop() ?? "";
      for (const text of lines) this.#receive(JSON.parse(text) as Ask);
    });
    this.#child.stdin.on("error", () => {}).write(line);
    const countCall = () => this.#plan !== undefined && this.#calls.push(this.#lastStep) - 1 === this.#plan.failing_call;
    const sendSignal: Transport = (...request) => this.#send("/signals", request);
    fakeRuns.set(REHEARSED_SIGNALS, Object.assign(sendSignal, { countCall }));
  }

  async close(): Promise<void> {
    for (const url of this.#urls) fakeRuns.delete(url);
    this.#child.kill("SIGKILL");
    await this.ended;
  }

  async nextAsk(): Promise<Ask> {
    for (;;) {
      const ask = this.#asks.shift();
      if (ask) return ask;
      await new Promise<void>((resolve) => (this.#onAsk = resolve));
    }
  }

  write(line: object): void {
    this.#child.stdin.write(`${JSON.stringify(line, (_, value: unknown) => (typeof value === "string" ? Buffer.from(value).toString() : value))}\n`);
  }

  beginHistory(plan: Reset, effects: string[] | undefined): void {
    [this.#plan, this.#lastStep, this.#calls, this.#aroundCrashes] = [plan, null, [], []];
    this.write({ id: plan.id, effects });
  }

  async endHistory(): Promise<object> {
    this.#plan = undefined;
    await this.#noteEndOfCrash();
    return { calls: this.#calls, around_crashes: this.#aroundCrashes };
  }

  /** Calls the app, with a steps URL that leads to the child, and passes on its response. */
  async run({ id, headers }: Call, post: (onError: (error: unknown) => void) => Promise<AppResponse>): Promise<void> {
    await this.#noteEndOfCrash();
    const url = headers["pushonce-steps"] ?? "";
    let error: string | undefined;
    const response = await new Promise<AppResponse>((resolve, reject) => {
      this.#urls.push(url);
      if (url) fakeRuns.set(url, this.#connect(url, () => resolve({ ...RUN_ENDED, headers: {} })));
      post((thrown) => void (error = summarize(thrown))).then(resolve, reject);
    });
    const pairs = Symbol.iterator in response.headers ? [...(response.headers as unknown as Iterable<[string, unknown]>)] : Object.entries(response.headers);
    this.write({ id, ...response, headers: Object.fromEntries(pairs.map(([name, value]) => [name, String(value)])), error });
  }

  #connect(url: string, onAbandon: () => void): Transport {
    const [lateCalls, outerSteps] = [[] as string[], new Set<string>()];
    const transport: Transport = async (...request) => {
      const [method, name, , body] = request;
      const outer = method === "POST" && name && body ? (JSON.parse(body) as { outer?: string }).outer : undefined;
      if (outer) outerSteps.add(outer);
      const reply = await this.#send(url, request);
      if (!reply.has_crashed) return reply;
      // Not awaited, because the query may be waiting for the handler's transaction.
      this.#atCrash ??= this.readEffects().catch(() => undefined);
      const tries = method === "POST" && lateCalls.push(name) ? lateCalls.filter((other) => name && other === name).length : 0;
      if (tries <= MAX_TRIES_AFTER_CRASH && lateCalls.length <= MAX_CALLS_AFTER_CRASH) return RUN_ENDED;
      // Only a run that won't end otherwise is abandoned, because that skips `finally` blocks, which may release a lock.
      for (const step of outerSteps) await this.#send(url, ["DELETE", step, "", ""]);
      await this.#send(url, ["POST", "", "", JSON.stringify({ ended: true })]);
      onAbandon();
      return new Promise(() => {});
    };
    const beforeWork = (step: string) => {
      this.#lastStep = step;
      if (step !== this.#plan?.failing_step) return;
      this.#plan.failing_step = null;
      throw Object.assign(new Error("a rehearsed transient failure"), { code: "ECONNRESET" });
    };
    return Object.assign(transport, { isFake: true, beforeWork });
  }

  async #noteEndOfCrash(): Promise<void> {
    const before = await this.#atCrash;
    this.#atCrash = undefined;
    if (before) this.#aroundCrashes.push([before, await this.readEffects()]);
  }

  #send(url: string, [method, name, query, body]: Parameters<Transport>): Promise<StepReply> {
    if (this.#hasExited) return Promise.resolve(RUN_ENDED);
    this.write({ id: ++this.#sent, step: { url, method, name, query, body: body || "" } });
    return new Promise((resolve) => this.#replies.set(this.#sent, resolve));
  }

  #receive(message: Ask | (StepReply & { id: number })): void {
    if ("ask" in message) {
      this.#asks.push(message);
      this.#onAsk();
    } else {
      this.#replies.get(message.id)?.(message);
      this.#replies.delete(message.id);
    }
  }
}
