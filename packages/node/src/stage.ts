/** Calls the handler and the fakes when the packaged proxy asks for it. The proxy chooses, plays and judges the histories. */

import { AssertionError } from "node:assert";
import { callFunction, connect, connectFunction, type Connection } from "./app.js";
import { snapshot, toText, toTexts } from "./effects.js";
import { Engine, type Seen } from "./engine.js";
import { toBytes, type FakeProxyOptions } from "./fake.js";

export interface RehearseOptions<Effect = unknown> extends Pick<FakeProxyOptions, "attributes" | "period"> {
  /**
   * The list into which the fakes record, or a function that only reads it. Record what a user would notice, with its arguments.
   * Leave out reads and times. A fake provider drops a call whose idempotency key it has seen.
   */
  effects: readonly Effect[] | (() => readonly Effect[] | PromiseLike<readonly Effect[]>);
  /** Clears the fakes, including the keys that they have seen. It is called before each history. */
  reset: () => unknown;
  /**
   * Each signal is sent before its wait, during it, between two waits and never, so that the branch of the timeout is
   * rehearsed too. A list of pairs can have two values for one name.
   */
  signals?: Readonly<Record<string, unknown>> | Iterable<readonly [name: string, value: unknown]>;
  /** Lets an effect that contains such a text repeat if its step is interrupted. Use it for a provider without idempotency keys. */
  tolerate?: string | readonly string[];
  /** Further headers of each request. */
  headers?: Record<string, string>;
  /** The proxy's file, which must have a route for the path. The default is `routes.toml`, if it exists and has one. */
  routes?: string;
  /** Whether to act as a `strict` route. The default is the route's setting, or true without a route. */
  strict?: boolean;
}

export interface Event extends Pick<RehearseOptions, "headers" | "attributes"> {
  name?: string;
  /** The CloudEvent, if the app is a function. */
  path: string | object;
  data?: unknown;
}

export interface Stage<Effect> extends Pick<RehearseOptions<Effect>, "effects" | "reset" | "tolerate" | "routes"> {
  onArrival?: (name: string) => unknown;
  applyRule?: (seen: Seen, effects: Effect[]) => Promise<object>;
}

/** A mistyped option would be ignored, and the rehearsal would then test something else. */
export function refuseUnknown(subject: string, options: object, known: string[]): void {
  const unknown = Object.keys(options).find((name) => !known.includes(name));
  if (unknown) throw new TypeError(`${subject} has no option \`${unknown}\`. Its options are ${known.join(", ")}`);
}

/** Also returns what the fakes have recorded, by the strings that the proxy has got for it. */
export async function play<Effect, Passed>(app: object, events: Event[], stage: Stage<Effect>, start: object): Promise<[Passed, Map<string, Effect[]>]> {
  const { effects, reset, tolerate = [], routes } = stage;
  if (!effects || typeof reset !== "function") throw new TypeError("`rehearse` needs the options `effects` and `reset`");
  const read = async () => [...(typeof effects === "function" ? await effects() : effects)];
  const [subjects, recorded] = [[] as Subject[], new Map<string, Effect[]>()];
  let [engine, own] = [undefined as Engine | undefined, [] as Effect[]];
  try {
    for (const event of events) subjects.push(await open(app, event));
    engine = new Engine(subjects.map((subject) => ({ language: "node", now: new Date(), tolerate: [tolerate].flat(), routes, ...start, ...subject.start })));
    engine.readEffects = async () => (await read()).map(toText);
    // The proxy ends a rehearsal whose run is stuck.
    const unlessEnded = <T>(work: T) => Promise.race([work, engine?.ended.then(() => undefined)]);
    for (;;) {
      const ask = await engine.nextAsk();
      if (ask.ask === "reset") {
        await unlessEnded(reset());
        // The function may read a row that only the handler creates.
        engine.beginHistory(ask, await unlessEnded(engine.readEffects().catch(() => undefined)));
      } else if (ask.ask === "arrive") {
        await unlessEnded(stage.onArrival?.(events[ask.event]?.name ?? ""));
        engine.write({ id: ask.id });
      } else if (ask.ask === "call") {
        const { connection, headers } = subjects[ask.event] as Subject;
        await unlessEnded(engine.run(ask, (onError) => connection.post({ ...headers, ...ask.headers }, onError)));
      } else if (ask.ask === "check") {
        engine.write({ id: ask.id, checked: await stage.applyRule?.(ask.history, own) });
      } else if (ask.ask === "effects") {
        const seen = await unlessEnded(engine.endHistory());
        own = (await unlessEnded(read())) ?? [];
        const texts = toTexts(own, ask.sent);
        if (!recorded.has(JSON.stringify(texts))) recorded.set(JSON.stringify(texts), snapshot(own));
        engine.write({ id: ask.id, effects: texts, ...seen });
      } else if (ask.passed) {
        return [ask.passed as Passed, recorded];
      } else {
        throw ask.invalid ? new Error(ask.invalid) : new AssertionError({ message: ask.failed });
      }
    }
  } finally {
    // Each restores what it has found.
    for (const subject of subjects.reverse()) subject.connection.close();
    await engine?.close();
  }
}

interface Subject {
  connection: Connection;
  headers: Record<string, string>;
  /** What the proxy needs to know of the event. */
  start: object;
}

async function open(app: object, { name, path, data, ...given }: Event): Promise<Subject> {
  let [body, route] = [typeof path === "string" ? toBytes(data) : undefined, undefined as object | undefined];
  // A function's first call, which skips the handler, shows the event and the route that the proxy would get.
  if (typeof path !== "string") await callFunction(app, path, (text, own) => void ([body, route] = [Buffer.from(text), own]));
  if (!body) throw new TypeError("`rehearse` with an event needs a function whose `once` has a route");
  const pairs = Object.entries({ ...(body.length > 0 && { "content-type": "application/json" }), ...given.headers });
  const headers = Object.fromEntries(pairs.map(([name, value]) => [name.toLowerCase(), String(value)]));
  const attributes = Object.fromEntries(Object.entries(given.attributes ?? {}).map(([name, value]) => [name, String(value)]));
  return {
    connection: typeof path === "string" ? await connect(app, path, body) : connectFunction(app, path),
    headers: { ...headers, "content-length": String(body.length) },
    start: { name, path: typeof path === "string" ? path : "/", data: Buffer.from(body).toString("base64"), headers, attributes, function: route },
  };
}
