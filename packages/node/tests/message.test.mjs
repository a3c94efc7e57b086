import assert from "node:assert/strict";
import { test } from "node:test";
import { once, requireGuard } from "pushonce";
import { FakeProxy, rehearse } from "pushonce/testing";
import { writeRoutes } from "./fixture.mjs";

const call = (handler, headers) => once(handler)(new Request("http://localhost", { method: "POST", headers }));

test("each delivery has the same message", async () => {
  const [fake, seen] = [new FakeProxy({ data: {}, attributes: { eventtype: "lower", Id: "exact", id: "other" } }), []];
  for (let turn = 0; turn < 2; turn++) await call((context) => (seen.push({ ...context }.message), new Response(null, { status: 500 })), fake.deliver());
  const [{ id, publishTime, attributes }] = seen;
  assert.deepEqual(seen[0], seen[1]);
  assert.ok(/^\d+$/.test(id) && publishTime.getTime() > 0);
  assert.deepEqual([attributes.eventType, attributes.Id, attributes.Other, "eventType" in attributes], ["lower", "exact", undefined, true]);
  assert.deepEqual(Object.keys(attributes).sort(), ["Id", "eventtype", "id"]);
});

test("a calendar key has an example period", () => {
  const periods = [
    ['key = "day:Europe/Berlin"', "2026-01-15"],
    ['key = ["/tenant", "week:UTC"]', "2026-W03"],
    ['key = "attribute:day"\nsender = "slack"\ndeferred = true\ndefer-replies = true', undefined],
  ];
  for (const [settings, period] of periods) {
    const route = { route: "/", routes: writeRoutes(settings) };
    assert.equal(requireGuard(new FakeProxy(route).deliver()).period, period);
    assert.equal(requireGuard(new FakeProxy({ ...route, period: "2027-02" }).deliver()).period, "2027-02");
  }
});

test("each history of a rehearsal has the same message", async () => {
  const [calls, attributes] = [new Map(), { eventType: "OBJECT_FINALIZE" }];
  const uploads = once(({ message, step }) => step("import", (id) => void calls.set(id, message)));
  const { effects } = await rehearse(uploads, "/", {}, { attributes, effects: () => [...calls.values()], reset: () => calls.clear() });
  assert.deepEqual(effects.map((message) => message.attributes), [attributes]);
});
