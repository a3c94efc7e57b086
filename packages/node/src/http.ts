/**
 * HTTP/1.1 to the proxy on kept connections. The first request of `node:http` or `fetch` would slow a cold start down.
 *
 * There is no timeout, because the proxy has its own, and giving up earlier could lose a checkpoint.
 */

import { connect, type Socket } from "node:net";

export interface Reply {
  status: number;
  body: string;
}

interface Head {
  status: number;
  /** Where the body starts and ends among the received bytes. */
  start: number;
  end: number;
  closes: boolean;
}

const MAX_IDLE = 64;
/** The idle connections, by address. */
const pools = new Map<string, Set<Connection>>();

/**
 * Repeats a request whose kept connection was closed. The proxy closes only one that is idle, so it has not seen that request. If
 * it has seen it after all, it refuses a second begin or checkpoint of that step, which fails the run and repeats no work.
 */
export async function send(host: string, port: number, methodAndTarget: string, body: string): Promise<Reply> {
  const request = `${methodAndTarget} HTTP/1.1\r\nhost: localhost\r\ncontent-length: ${Buffer.byteLength(body)}\r\n\r\n${body}`;
  const pool = pools.get(`${host}:${port}`) ?? new Set();
  pools.set(`${host}:${port}`, pool);
  const [kept] = pool;
  try {
    if (kept) return await kept.send(request);
  } catch (error) {
    if (kept?.received) throw error;
  }
  return new Connection(connect({ host, port, noDelay: true }), pool).send(request);
}

/** Carries one request at a time, and returns to its pool after each response. */
class Connection {
  /** How many bytes of the current response have arrived. */
  received = 0;
  private chunks: Buffer[] = [];
  private head?: Head;
  private pending?: { resolve: (reply: Reply) => void; reject: (error: Error) => void };
  private readonly socket: Socket;
  private readonly pool: Set<Connection>;

  constructor(socket: Socket, pool: Set<Connection>) {
    this.socket = socket;
    this.pool = pool;
    socket.on("data", (chunk: Buffer) => this.add(chunk));
    socket.on("error", (error) => this.close(error)).on("close", () => this.close());
  }

  send(request: string): Promise<Reply> {
    this.pool.delete(this);
    return new Promise((resolve, reject) => {
      this.pending = { resolve, reject };
      this.socket.ref();
      this.socket.write(request);
    });
  }

  private add(chunk: Buffer): void {
    this.chunks.push(chunk);
    this.received += chunk.length;
    const head = (this.head ??= readHead(Buffer.concat(this.chunks)));
    if (!this.pending) return this.close();
    if (!head || this.received < head.end) return;
    if (this.received !== head.end || !head.status) return this.close();
    this.pending.resolve({ status: head.status, body: Buffer.concat(this.chunks).toString("utf8", head.start) });
    [this.pending, this.head, this.chunks, this.received] = [undefined, undefined, [], 0];
    // An early response, such as to a body that is too large, can leave part of the request unsent.
    if (head.closes || this.socket.writableLength || this.pool.size >= MAX_IDLE) return this.close();
    this.socket.unref();
    this.pool.add(this);
  }

  private close(error?: Error): void {
    this.pool.delete(this);
    this.socket.destroy();
    this.pending?.reject(error ?? new Error("the response is missing or incomplete"));
  }
}

/** Returns nothing until the head is complete. The proxy always states a body's length, so `end` is NaN without one. */
function readHead(received: Buffer): Head | undefined {
  const blankLine = received.indexOf("\r\n\r\n");
  if (blankLine < 0) return undefined;
  const text = received.toString("latin1", 0, blankLine).toLowerCase();
  const [status, start] = [Number(text.slice(9, 12)), blankLine + 4];
  const length = status === 204 ? 0 : Number(/\r\ncontent-length: *(\d+)/.exec(text)?.[1]);
  return { status, start, end: start + length, closes: text.includes("\r\nconnection: close") };
}
