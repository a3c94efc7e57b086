/** `once` with a route: hands a function's event to a child proxy, which says whether to run the handler. */

import { createRequire } from "node:module";
import { join } from "node:path";
import { handOver } from "./child.js";
import { StepFailed } from "./errors.js";
import { completeMock, isEvent, writeEvent } from "./event.js";
import type { RouteOptions } from "./options.js";
import type { Reply } from "./transport.js";

type Headers = Record<string, string>;

/** Gets the event and the route. Returns the run's headers, or nothing to skip the handler. */
export type Rehearsal = (event: string, route: Record<string, unknown>) => Headers | undefined;

const NO_EVENT =
  "`once` with a route needs a CloudEvent, as a 2nd gen function with an event trigger gets. `onSchedule` doesn't work, because its retries " +
  'can\'t be recognized. Use `onMessagePublished({ topic: "daily", retry: true, timeoutSeconds: 540 }, ..)` and `key: "day:ZONE"`, where ZONE is ' +
  "a time zone such as Europe/London. Then run `gcloud scheduler jobs create pubsub daily --topic=daily --schedule='0 6 * * *' --time-zone=ZONE --message-body={} " +
  "--location=REGION`. For HTTP, deploy a Cloud Run service, with `once` without a route behind `pushonce run`";

const shared: Record<symbol, { current?: Rehearsal } | undefined> = globalThis as never;
/** Takes the child's place during `rehearse`. It is global, because a test runner may load this module again. */
export const rehearsal = (shared[Symbol.for("pushonce.rehearsal")] ??= {});

export function guardFunction<Arguments extends unknown[]>(options: RouteOptions, run: (headers: Headers, rest: Arguments) => Promise<unknown>) {
  const route = Object.fromEntries(Object.entries(options).map(([name, value]) => [name.replace(/[A-Z]/g, (it) => `-${it.toLowerCase()}`), value]));
  let retries: "on" | "off" | "unknown" | "warned" | undefined;
  let found: ReturnType<typeof searchModules> | undefined;

  function throwUnlessSettled({ status, body }: Reply, errors: unknown[]): void {
    const why = status === 200 ? (JSON.parse(body) as { retry: string | null }).retry : `the proxy returned ${status}`;
    if (why === null) return;
    if (retries === "unknown") {
      retries = "warned";
      console.warn("pushonce: an event has failed and is stored. It runs again only if this function has retries, as by `retry: true` or `--retry`");
    }
    throw errors.length ? errors[0] : new StepFailed(`the event must be retried: ${why}`);
  }

  async function guarded(...rest: Arguments): Promise<void> {
    const [event] = rest;
    if (!isEvent(event)) throw new TypeError(NO_EVENT);
    const { endpoint, hasTestKit } = (found ??= searchModules(guarded));
    if (!retries && (retries = endpoint?.eventTrigger ? (endpoint.eventTrigger.retry ? "on" : "off") : "unknown") === "off") {
      console.warn(`pushonce: Firebase doesn't retry the function of \`${options.consumer}\`, so a failed event waits for you: add \`retry: true\` to its trigger's options`);
    }
    const body = writeEvent(event, hasTestKit ? completeMock(event) : {});
    if (rehearsal.current) {
      const headers = rehearsal.current(body, route);
      return void (headers && (await run(headers, rest)));
    }
    const timeout = Number.isInteger(endpoint?.timeoutSeconds) ? endpoint?.timeoutSeconds : undefined;
    const first = { event_type: event.type, route, timeout_seconds: timeout, is_retried: retries === "on" };
    // A file would make the next test run skip its handlers.
    const [child, reply] = await handOver(first, body, hasTestKit ? { PUSHONCE_STORE: "memory:", RUST_LOG: "warn" } : {});
    if (reply.status !== 201) return throwUnlessSettled(reply, []);
    const { id, headers } = JSON.parse(reply.body) as { id: string; headers: Headers };
    const errors: unknown[] = [];
    await run(headers, rest).catch((error: unknown) => errors.push(error));
    const ended = await child(errors.length ? "DELETE" : "PUT", id, "", "").catch((error: unknown) => Promise.reject([...errors, error][0]));
    throwUnlessSettled(ended, errors);
  }

  // firebase-functions-test takes a handler of any other length for one of the first generation.
  return Object.defineProperty(guarded, "length", { value: 1 });
}

/** Firebase's function has the handler as `run`, and its options. Only the exports of CommonJS modules can be searched for it. */
function searchModules(handler: unknown): { endpoint?: { eventTrigger?: { retry?: unknown }; timeoutSeconds?: number }; hasTestKit: boolean } {
  const modules = Object.entries(createRequire(join(process.cwd(), "index.js")).cache);
  const own = modules.filter(([file]) => !file.includes("node_modules"));
  const exported = own.flatMap(([, module]) => Object.values(Object.getOwnPropertyDescriptors(Object(module?.exports))));
  return {
    endpoint: exported.find(({ value }) => typeof value === "function" && value.run === handler)?.value.__endpoint,
    hasTestKit: modules.some(([file]) => file.includes("/node_modules/firebase-functions-test/")),
  };
}
