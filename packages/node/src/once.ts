/** `once`: guards a handler of any framework, and tells the proxy if it fails. */

import { isUtf8 } from "node:buffer";
import { setImmediate } from "node:timers/promises";
import { markAsExpected, Retrying, StepFailed, Waiting } from "./errors.js";
import { correctData, type CloudEvent } from "./event.js";
import { guardFunction } from "./function.js";
import type { RouteOptions } from "./options.js";
import { readHeader, type RequestHeaders } from "./headers.js";
import { parseExactly } from "./json.js";
import { readMessage, type Message, type SentMessage } from "./message.js";
import { keepUntilSettled } from "./order.js";
import { validate, type Schema } from "./schema.js";
import { reportFailure, trackedSteps, type Steps } from "./steps.js";
import { findTransport, isFake, type Transport } from "./transport.js";
import { TOO_EARLY } from "./wait.js";

const DEAD_LETTER = "pushonce-dead-letter";

type Handler<Data, Arguments extends unknown[]> = (context: Context<Data>, ...rest: Arguments) => unknown;

/** Fails the run with an error that the handler has passed to its framework. */
type Fail = (error: unknown) => void;

export interface Context<Data> {
  /** The message's data, out of its envelope and parsed as JSON. Reading it throws if it isn't JSON. Only a schema checks its type. */
  readonly data: Data;
  /** The same before it is parsed. */
  readonly raw: Uint8Array;
  readonly step: Steps;
  /** The message's id, publish time and attributes. */
  readonly message: Message;
}

/** What the frameworks pass. Each has only some of it. */
interface Incoming {
  headers?: RequestHeaders;
  req?: { raw?: { headers: RequestHeaders } };
  json?(value: unknown): unknown;
  body?(value: null): unknown;
  specversion?: string;
  [extension: string]: unknown;
}

interface NodeResponse {
  headersSent: boolean;
  statusCode: number;
  /** The head that Node.js has sent. */
  _header?: string | null;
  setHeader(name: string, value: string): unknown;
  end(body?: string | Uint8Array): unknown;
  once?(event: "close", listener: () => void): unknown;
}

interface FastifyReply {
  raw: NodeResponse;
  sent: boolean;
  statusCode: number;
  code(status: number): FastifyReply;
  send(body?: unknown): FastifyReply;
}

/**
 * For a Firebase or Cloud Run function with an event trigger. It starts the proxy itself, at the first event. The function
 * returns after a success or for a duplicate, and throws if the event must be retried, so turn its retries on.
 */
// eslint-disable-next-line @typescript-eslint/no-explicit-any
export function once<Data = any, Event = any>(
  route: RouteOptions,
  handler: (context: Context<Data>, event: Event) => unknown,
): (event: Event) => Promise<void>;
/** The same with a Standard Schema. */
// eslint-disable-next-line @typescript-eslint/no-explicit-any
export function once<Data, Event = any>(
  route: RouteOptions,
  schema: Schema<Data>,
  handler: (context: Context<Data>, event: Event) => unknown,
): (event: Event) => Promise<void>;
/**
 * Wraps a handler of Next.js, Hono, Express, Fastify or functions-framework, including a CloudEvent function.
 *
 * The handler gets the context, and then the framework's own arguments. Unless it responds by itself, its value is sent
 * as JSON, or 204 if it has none. The response waits for every step, even one that is not awaited. An exception fails
 * the run, whatever the app's error handler then responds.
 *
 * The wrapper throws `NotGuarded` unless the request came through a route of the proxy.
 */
// eslint-disable-next-line @typescript-eslint/no-explicit-any -- each framework has its own types for these
export function once<Data = any, Arguments extends unknown[] = any[]>(
  handler: (context: Context<Data>, ...rest: Arguments) => unknown,
  // eslint-disable-next-line @typescript-eslint/no-explicit-any
): (...rest: Arguments) => Promise<any>;
/** The same with a Standard Schema, such as zod's. Data that doesn't match fails the run before the handler is called. */
// eslint-disable-next-line @typescript-eslint/no-explicit-any
export function once<Data, Arguments extends unknown[] = any[]>(
  schema: Schema<Data>,
  handler: (context: Context<Data>, ...rest: Arguments) => unknown,
  // eslint-disable-next-line @typescript-eslint/no-explicit-any
): (...rest: Arguments) => Promise<any>;
export function once<Data, Arguments extends unknown[]>(...given: unknown[]): (...rest: Arguments) => Promise<unknown> {
  const isSchema = (value: unknown) => "~standard" in Object(value);
  const route = "consumer" in Object(given[0]) ? (given.shift() as RouteOptions) : undefined;
  const schema = isSchema(given[0]) ? (given.shift() as Schema<Data>) : undefined;
  const handler = given[0] as Handler<Data, Arguments>;
  if (typeof handler !== "function") throw new TypeError("`once` takes a handler, or a Standard Schema and a handler. In a function, `{ consumer }` comes first");
  if (route) {
    return guardFunction<Arguments>(route, (headers, rest) =>
      runHandler(headers, schema, (context) => handler(context, ...rest), () => true, undefined, correctData(rest[0] as CloudEvent)),
    );
  }
  return async (...rest) => {
    const [incoming, outgoing, next] = rest as unknown as [Incoming, Partial<NodeResponse & FastifyReply>?, unknown?];
    const headers = headersOf(incoming);
    const run = (call: (context: Context<Data>, fail: Fail) => unknown, ignoresValue: () => boolean, status?: () => number) =>
      runHandler(headers, schema, call, ignoresValue, status);
    if (incoming.specversion) {
      // The framework acks a CloudEvent whatever its function returns.
      return void (await run((context) => handler(context, ...rest), () => true));
    }
    if (outgoing?.raw && outgoing.send) {
      const reply = outgoing as FastifyReply;
      const call = (context: Context<Data>, fail: Fail) => callFastify(handler, context, rest, fail);
      return sendReply(reply, await run(call, () => reply.sent || reply.raw.headersSent, () => reply.statusCode));
    }
    if (outgoing?.setHeader) {
      const response = outgoing as NodeResponse;
      const call = (context: Context<Data>, fail: Fail) => callExpress(handler, context, rest, fail);
      return sendResponse(response, run(call, () => response.headersSent, () => response.statusCode), next);
    }
    const isHono = incoming.req?.raw && incoming.json;
    const readStatus = () => (isHono ? (incoming.body?.(null) as Response).status : 200);
    const value = await run((context) => handler(context, ...rest), () => false, readStatus);
    if (isResponse(value)) return value;
    // Hono's context may have a status and headers.
    if (isHono) return value === undefined ? incoming.body?.(null) : incoming.json?.(value);
    return value === undefined ? new Response(null, { status: 204 }) : Response.json(value);
  };
}

/** A CloudEvent function gets no headers, so the proxy repeats them as extensions, whose names have no hyphens. */
function headersOf(incoming: Incoming): RequestHeaders {
  if (!incoming.specversion) return incoming.headers ?? incoming.req?.raw?.headers ?? {};
  return { get: (name: string) => incoming[name.replaceAll("-", "")] };
}

/** Calls a handler of Express, which may pass its error to `next`, or respond from a callback. */
async function callExpress<Data, Arguments extends unknown[]>(
  handler: Handler<Data, Arguments>,
  context: Context<Data>,
  [request, response, next, ...others]: Arguments,
  fail: Fail,
): Promise<unknown> {
  const outgoing = response as NodeResponse;
  let end = () => {};
  const ended = new Promise<void>((resolve) => (end = resolve));
  outgoing.once?.("close", end);
  const watch = (passOn: unknown) => {
    if (typeof passOn !== "function") return passOn;
    return (error?: unknown) => {
      if (error && error !== "route" && error !== "router") fail(error);
      end();
      return passOn(error);
    };
  };
  // Express reports the errors of `sendFile` and `render` to this.
  Object(request).next &&= watch(Object(request).next);
  const value = handler(context, ...([request, response, watch(next), ...others] as Arguments));
  const takesResponse = handler.length > 2;
  if (value === undefined && takesResponse && outgoing.once && !outgoing.headersSent) await ended;
  return checkStatus(await value, outgoing, fail);
}

/** Calls a handler of Fastify, which may send its error, or respond from a callback. */
async function callFastify<Data, Arguments extends unknown[]>(
  handler: Handler<Data, Arguments>,
  context: Context<Data>,
  rest: Arguments,
  fail: Fail,
): Promise<unknown> {
  const reply = rest[1] as FastifyReply;
  const ended = new Promise<void>((resolve) => reply.raw.once?.("close", resolve));
  const send = reply.send.bind(reply);
  reply.send = (body) => (body instanceof Error && fail(body), send(body));
  const value = handler(context, ...rest);
  const takesReply = handler.length > 2;
  if (value === undefined && takesReply && !reply.sent) await ended;
  return checkStatus(await value, reply.raw, fail);
}

/** A status that is set after an early success never reaches the proxy. */
function checkStatus(value: unknown, response: NodeResponse, fail: Fail): unknown {
  const sent = Number(response._header?.split(" ", 2)[1]);
  if (sent < 300 && response.statusCode >= 400) fail(new StepFailed(`the handler returned ${response.statusCode}`));
  return value;
}

/** Reports a value that fails or rejects the message. `isIgnored` says that the framework won't send it. */
async function reportResponse(transport: Transport, value: unknown, isIgnored: boolean): Promise<unknown> {
  if (value instanceof Error) throw value;
  const response = isIgnored && isResponse(value) ? value : undefined;
  const reason: unknown = response ? response.headers.get(DEAD_LETTER) : Object(value)[DEAD_LETTER];
  if (typeof reason === "string") {
    await transport("POST", "", "", JSON.stringify({ dead_letter: reason }));
    return new Response(null, { status: 204, headers: { [DEAD_LETTER]: reason } });
  }
  if (response && !response.ok) throw new StepFailed(`the handler returned ${response.status}`);
  return value;
}

async function runHandler<Data>(
  headers: RequestHeaders,
  schema: Schema<Data> | undefined,
  handler: (context: Context<Data>, fail: Fail) => unknown,
  ignoresValue: () => boolean,
  readStatus = () => 200,
  corrected?: ReturnType<typeof correctData>,
) {
  const transport = findTransport(readHeader(headers, "pushonce-steps"));
  const open = new Set<Promise<unknown>>();
  const step = trackedSteps(headers, (call) => keepUntilSettled(open, call));
  let status: number | undefined;
  try {
    const { raw, form, message } = { ...(await readData(transport)), ...corrected };
    let parsed = schema && { data: await validate(schema, form ?? parseData(raw)) };
    const context = {
      step,
      raw,
      get data() {
        return (parsed ??= { data: (form as Data | undefined) ?? parseData(raw) }).data;
      },
      message: readMessage(message),
    };
    const passedOn: unknown[] = [];
    const call = async () => handler(context, (error) => void passedOn.push(error));
    const returned = await call().catch((thrown) => (DEAD_LETTER in Object(thrown) ? thrown : Promise.reject(thrown)));
    const value = await reportResponse(transport, returned, ignoresValue());
    const errors = await finishSteps(open);
    if (errors.length) throw errors[0];
    if (passedOn.length) await reportFailure(transport, passedOn[0]);
    if (isFake(transport)) status = isResponse(value) ? value.status : readStatus();
    return value;
  } catch (error) {
    // The proxy knows that the run waits, and ignores the response.
    if (!(error instanceof Waiting)) await reportFailure(transport, error);
    await finishSteps(open);
    if (error instanceof Retrying) throw isFake(transport) ? error : markAsExpected(error);
    if (!(error instanceof Waiting)) throw error;
  } finally {
    await transport("POST", "", "", JSON.stringify({ ended: true, status })).catch(() => {});
  }
}

/** Returns the errors of the steps that were still open. One that ends may begin another. */
async function finishSteps(open: Set<Promise<unknown>>): Promise<unknown[]> {
  const errors = [];
  while (open.size) {
    for (const result of await Promise.allSettled(open)) if (result.status === "rejected") errors.push(result.reason);
    await setImmediate();
  }
  return errors;
}

/** The proxy has already taken the data out of its envelope. It now waits for the handler, which may respond early. */
async function readData(transport: Transport): Promise<{ raw: Buffer; form?: object; message: SentMessage | null }> {
  const { status, body } = await transport("GET", "", "hold", "");
  if (status === TOO_EARLY) throw new Waiting("the handler is not due");
  if (status !== 200) throw new StepFailed(`the proxy has no data for this run: ${body.trim() || status}`);
  const { data, form, message } = JSON.parse(body);
  return { raw: Buffer.from(data, "base64"), form, message };
}

// eslint-disable-next-line @typescript-eslint/no-explicit-any -- only a schema checks its type
function parseData(raw: Buffer): any {
  if (!isUtf8(raw)) throw new TypeError("the message's data is not UTF-8: read `raw` instead of `data`");
  try {
    return parseExactly(new TextDecoder().decode(raw));
  } catch {
    // The parser's error would quote the data.
    throw new TypeError("the message's data is not JSON: read `raw` instead of `data`");
  }
}

function isResponse(value: unknown): value is Response {
  return typeof Object(value).arrayBuffer === "function" && typeof Object(value).status === "number";
}

function sendReply(reply: FastifyReply, value: unknown) {
  if (reply.sent || reply.raw.headersSent) return reply;
  return value === undefined && reply.statusCode === 200 ? reply.code(204).send() : reply.send(value);
}

/** Express 4 and functions-framework don't look at a handler's promise. */
async function sendResponse(response: NodeResponse, run: Promise<unknown>, next: unknown) {
  let value;
  try {
    value = await run;
  } catch (error) {
    if (typeof next === "function") return void next(error);
    console.error(error);
    response.statusCode = 500;
  }
  if (response.headersSent) return;
  if (isResponse(value)) {
    response.statusCode = value.status;
    // `fetch` has already decoded the body.
    const isOfBody = (name: string) => name === "content-encoding" || name === "content-length";
    value.headers.forEach((text, name) => isOfBody(name) || response.setHeader(name, text));
    return void response.end(new Uint8Array(await value.arrayBuffer()));
  }
  if (value === undefined || value === response) {
    if (response.statusCode === 200) response.statusCode = 204;
    return void response.end();
  }
  response.setHeader("content-type", "application/json");
  response.end(JSON.stringify(value));
}
