// The handler of `app/service.rs` on the Node.js client. With arguments, it is rehearsed.
const { openSync, writeSync } = require("node:fs");
const express = require("express");
const { deadLetter, once } = require("pushonce");

const done = openSync("done", "a");
const range = (length) => Array.from({ length }, (_, number) => number);

function bill(item) {
  if (item % 2 === 0) throw new Error("declined");
  return item;
}

const handle = once(async ({ data: { id, work, size }, step }) => {
  const run = (number, length = 20) => step(`step-${number}`, () => "x".repeat(length));
  if (work === "fail") throw new Error("no such template");
  if (work === "reject") return deadLetter("unknown SKU");
  if (work === "steps") for (const number of range(size)) await run(number);
  if (work === "together") await Promise.all(range(size).map((number) => run(number)));
  if (work === "values") for (const number of range(10)) await run(number, size);
  if (work === "batch") await step.batch("bill", range(size), bill, { key: (item) => item, concurrency: 10, permanent: () => true });
  if (work === "sleeps") for (const number of range(size)) await step.sleep(`sleep-${number}`, { seconds: 0.1 });
  if (work === "wait") await step.waitFor("paid", { days: 1 });
  if (work === "signal") await step.signal("trials", ...id.split("/"));
  if (work === "publish") await step.publish("announce", "orders", id);
  writeSync(done, ".");
});

const app = express().post("/:route", handle);
const [mode, size] = [process.argv[2], Number(process.argv[3])];
if (mode) {
  const { rehearse, rehearseTogether } = require("pushonce/testing");
  const fakes = { effects: () => [], reset: () => {} };
  const order = { id: "b", work: "steps", size: 1 };
  const events = { trial: ["/trials", { id: "a", work: "sleeps", size }], order: ["/orders", order] };
  if (mode === "rehearse") rehearse(app, "/orders", { ...order, size }, fakes);
  else rehearseTogether(app, events, { ...fakes, check: () => true });
} else {
  app.listen(Number(process.env.PORT), "127.0.0.1");
}
