// The client's HTTP against a fake proxy, which splits, cuts and garbles its responses.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:net";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { StepFailed, steps } from "pushonce";

const RECORDED = 'HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\n"é€"';

/** Each request gets the next response, one byte at a time. The connection ends after the last response. */
async function serve(context, responses) {
  const seen = { requests: 0, connections: 0 };
  const server = createServer({ noDelay: true }, (socket) => {
    seen.connections++;
    socket.on("error", () => {});
    socket.on("data", async () => {
      const number = ++seen.requests;
      for (const byte of Buffer.from(responses[number - 1] ?? RECORDED)) await setTimeout(1, socket.write(Buffer.of(byte)));
      if (number >= responses.length) socket.end();
    });
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  context.after(() => server.close());
  return [steps({ "pushonce-steps": `http://127.0.0.1:${server.address().port}/runs/1` }), seen];
}

test("a response may be split anywhere, and may close its connection", async (context) => {
  const [step, seen] = await serve(context, [RECORDED, RECORDED.replace("OK", "OK\r\nConnection: close"), RECORDED]);
  for (const name of "abc") assert.equal(await step(name, assert.fail), "é€");
  assert.deepEqual(seen, { requests: 3, connections: 2 });
});

for (const [kind, response] of Object.entries({
  "a cut head": RECORDED.slice(0, 20),
  "a cut body": RECORDED.slice(0, -1),
  "no length": "HTTP/1.1 201 Created\r\n\r\n",
  "no status": RECORDED.replace("200", "yes"),
})) {
  test(`a response with ${kind} fails the step, and its request is not repeated`, async (context) => {
    const [step, seen] = await serve(context, [RECORDED, response]);
    await step("a", assert.fail);
    await assert.rejects(step("b", assert.fail), (error) => error instanceof StepFailed && /does not respond/.test(error.message));
    assert.equal(seen.requests, 2);
  });
}
