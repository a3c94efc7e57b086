// Schemas, ORMs and the route of the fake.
import assert from "node:assert/strict";
import { mkdtempSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { test } from "node:test";
import { PGlite } from "@electric-sql/pglite";
import { pgTable, text } from "drizzle-orm/pg-core";
import { drizzle } from "drizzle-orm/pglite";
import { deadLetter, once, steps } from "pushonce";
import { FakeProxy } from "pushonce/testing";
import * as v from "valibot";
import { z } from "zod";
import { startProxy } from "./fixture.mjs";

const post = (fake) => new Request("http://localhost/orders", { method: "POST", headers: fake.deliver() });

test("a schema converts the data, and its error names the field but not the value", async () => {
  const schemas = [
    z.object({ lines: z.array(z.object({ cents: z.number() })), at: z.coerce.date() }),
    v.object({ lines: v.array(v.object({ cents: v.number() })), at: v.pipe(v.string(), v.toDate()) }),
  ];
  for (const schema of schemas) {
    const handler = once(schema, ({ data }) => data.at.getTime());
    const send = (cents) => handler(post(new FakeProxy({ data: { lines: [{ cents }], at: new Date(7) } })));
    assert.equal(await (await send(1)).json(), 7);
    await assert.rejects(send("secret"), { message: "the message's data doesn't match the schema: `lines.0.cents`: expected number" });
  }
  assert.throws(() => once({}, () => {}), /Standard Schema/);
});

test("a transaction of Drizzle belongs inside its step, and a list of queries runs", async (context) => {
  const [client, proxy] = [new PGlite(), await startProxy()];
  context.after(() => Promise.all([client.close(), proxy.stop()]));
  await client.exec("CREATE TABLE sales (id text PRIMARY KEY)");
  const [db, sales] = [drizzle(client), pgTable("sales", { id: text("id") })];
  const around = (step, id, options) =>
    db.transaction(async (tx) => {
      await tx.select().from(sales);
      await step(id, async () => void (await tx.insert(sales).values({ id })), options);
    });
  const step = steps(new FakeProxy().deliver());
  await assert.rejects(around(step, "refused"), /inside a transaction/);
  await around(step, "allowed", { allowTransaction: true });
  await step("inside", () => db.transaction(async (tx) => void (await tx.insert(sales).values({ id: "inside" }))));
  await step("list", () => ["a", "b"].map((id) => db.insert(sales).values({ id }).returning()));

  await assert.rejects(around(steps(await proxy.message().deliver()), "proxied"), /Open the transaction inside the step/);
  assert.deepEqual((await db.select().from(sales)).map(({ id }) => id).sort(), ["a", "allowed", "b", "inside"]);
});

test("a promise in a value is awaited, and its failure is the step's", async () => {
  const step = steps(new FakeProxy().deliver());
  await assert.rejects(step("mail", () => [Promise.resolve(), Promise.reject(new Error("bounced"))]), /bounced/);
  assert.deepEqual(await step("mail", () => ({ sent: [Promise.resolve(1), 2] })), { sent: [1, 2] });
});

test("a refusal after the work doesn't repeat it", async () => {
  const fake = new FakeProxy({ strict: true });
  for (const work of [() => deadLetter("no"), assert.fail]) await assert.rejects(steps(fake.deliver())("check", work), /--step check/);
});

test("the fake follows its route", async () => {
  const routes = `${mkdtempSync(`${tmpdir()}/routes-`)}/routes.toml`;
  const hooks = `path = [\n  '/hooks/{tenant}', # [a]\n]\nstrict = true\ndeferred=true # yes\npublish = ["sales=projects/p/topics/sales"]`;
  writeFileSync(routes, `\ufeff[[route]]\r\npath = "/orders"\r\n# strict = true\r\n\r\n[[route]]\n${hooks}`);
  for (const [handler, outcomes] of [
    [() => {}, ["ran", "ran"]],
    [() => deadLetter("no"), ["dead-lettered", "dead-lettered"]],
    [({ step }) => step("mail", assert.fail).catch(() => {}), ["failed", "failed"]],
    [({ step }) => step.sleep("trial", { seconds: 3 }), ["failed", "waiting"]],
    [({ step }) => step.retryAfter({ seconds: 3 }), ["misuse", "waiting"]],
    [({ step }) => step.publish("announce", "sales", 1), ["failed", "ran"]],
  ]) {
    const fakes = ["/orders", "/hooks/acme/"].map((route) => new FakeProxy({ route, routes }));
    await Promise.allSettled(fakes.map((fake) => once(handler)(post(fake))));
    assert.deepEqual(fakes.map((fake) => fake.outcome), outcomes);
  }
  assert.throws(() => new FakeProxy({ route: "/hooks", routes }), /no route for \/hooks/);
});
