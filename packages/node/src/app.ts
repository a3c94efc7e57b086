/** Sends a rehearsal's requests to an app of any framework, and keeps the framework from logging the planned errors. */

import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { once } from "node:events";
import { createServer, request, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { setImmediate } from "node:timers";
import { rehearsal, type Rehearsal } from "./function.js";
import type { RequestHeaders } from "./headers.js";

const FASTIFY_ERRORS = "tracing:fastify.request.handler:error";
/** Express needs it to end a failed request, even if the test has fake timers. */
const REAL_TIMERS = { setImmediate };

export interface AppResponse {
  status: number;
  headers: RequestHeaders;
  body: string;
}

export interface Connection {
  /** `onError` gets an error that has reached the framework. A request may never end, so only `close` cleans up. */
  post(headers: Record<string, string>, onError: (error: unknown) => void): Promise<AppResponse>;
  close(): void;
}

type Fetch = (request: Request) => Response | Promise<Response>;
type Express = (request: IncomingMessage, response: ServerResponse, done: (error?: unknown) => void) => void;

interface Hono {
  fetch: Fetch;
  errorHandler?: (error: unknown, context: unknown) => unknown;
}

interface Fastify {
  log: { level?: string };
  inject(request: object): Promise<{ statusCode: number; headers: RequestHeaders; body: string }>;
}

export async function connect(app: object, path: string, body: Uint8Array): Promise<Connection> {
  if ("inject" in Object(app)) return connectFastify(app as Fastify, path, body);
  if ("fetch" in Object(app)) return connectHono(app as Hono, path, body);
  if (typeof app !== "function") throw new TypeError("`rehearse` takes an app of Hono, Fastify or Express, or a function of `once`");
  return "listen" in app ? connectExpress(app as unknown as Express, path, body) : connectHono({ fetch: app as Fetch }, path, body);
}

/** Calls a function whose `once` has a route, with a stand-in for its proxy. */
export async function callFunction(target: object, event: object, proxy: Rehearsal): Promise<void> {
  rehearsal.current = proxy;
  try {
    await (target as (event: object) => unknown)({ ...event });
  } finally {
    rehearsal.current = undefined;
  }
}

export function connectFunction(target: object, event: object): Connection {
  const respond = (status: number) => ({ status, headers: {}, body: "" });
  return {
    post: (headers, onError) => callFunction(target, event, () => headers).then(() => respond(204), (error) => (onError(error), respond(500))),
    close: () => void (rehearsal.current = undefined),
  };
}

function connectHono(app: Hono, path: string, body: Uint8Array): Connection {
  const { errorHandler } = app;
  return {
    async post(headers, onError) {
      app.errorHandler &&= (error, context) => (onError(error), withoutErrorLog(() => errorHandler?.(error, context)));
      try {
        const response = await app.fetch(new Request(`http://localhost${path}`, { method: "POST", headers, body: Buffer.from(body) }));
        return { status: response.status, headers: response.headers, body: await response.text() };
      } catch (error) {
        onError(error);
        return { status: 500, headers: {}, body: "" };
      }
    },
    close: () => void (app.errorHandler &&= errorHandler),
  };
}

function withoutErrorLog<T>(call: () => T): T {
  const { error } = console;
  console.error = () => {};
  try {
    return call();
  } finally {
    console.error = error;
  }
}

function connectFastify(app: Fastify, url: string, payload: Uint8Array): Connection {
  const { level } = app.log;
  app.log.level &&= "silent";
  const runs = new Map<string | undefined, (error: unknown) => void>();
  const listener = (message: unknown) => runs.get(Object(message).request.headers["pushonce-steps"])?.(Object(message).error);
  subscribe(FASTIFY_ERRORS, listener);
  return {
    async post(headers, onError) {
      runs.set(headers["pushonce-steps"], onError);
      const response = await app.inject({ method: "POST", url, headers, payload: Buffer.from(payload) });
      return { status: response.statusCode, headers: response.headers, body: response.body };
    },
    close() {
      unsubscribe(FASTIFY_ERRORS, listener);
      app.log.level &&= level;
    },
  };
}

/** It doesn't use `fetch`, which a test may have replaced with a fake. */
async function connectExpress(app: Express, path: string, body: Uint8Array): Promise<Connection> {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { address: host, port } = server.address() as AddressInfo;
  const own = { setImmediate: globalThis.setImmediate };
  Object.assign(globalThis, REAL_TIMERS);
  return {
    async post(headers, onError) {
      server.once("request", (incoming, outgoing) =>
        app(incoming, outgoing, (error) => {
          if (error) onError(error);
          outgoing.statusCode = error ? 500 : 404;
          outgoing.end();
        }),
      );
      const response = await new Promise<IncomingMessage>((resolve, reject) => {
        request({ agent: false, host, port, method: "POST", path, headers }, resolve).on("error", reject).end(body);
      });
      return { status: response.statusCode ?? 0, headers: response.headers, body: await text(response) };
    },
    close() {
      Object.assign(globalThis, own);
      server.close().closeAllConnections();
    },
  };
}
