import assert from "node:assert/strict";
import { hasSubscribers } from "node:diagnostics_channel";
import { dirname } from "node:path";
import { mock, test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { inspect } from "node:util";
import express from "express";
import fastify from "fastify";
import { Hono } from "hono";
import { deadLetter, once, PermanentFailure, signal, steps } from "pushonce";
import { FakeProxy, mayFail, rehearse } from "pushonce/testing";
import { writeRoutes } from "./fixture.mjs";
import { randomBytes, randomInt, randomUUID } from "./seeded.mjs";

const [effects, keys] = [[], new Set()];
const DAY = { days: 1 };

class Refused extends Error {}
class Busy extends Error {}

/** A provider that drops a call whose idempotency key it has seen. */
function call(effect, key = randomUUID()) {
  if (!keys.has(key)) effects.push(effect);
  keys.add(key);
}

function reset() {
  effects.length = 0;
  keys.clear();
}

async function callCarrier(id) {
  mayFail(new Busy("try later"));
  call("ship", id);
}

const keyed = (step, name, options) => step(name, (id) => call(name, id), options);
const insist = (work, turn = 0) => work(turn).catch(() => insist(work, turn + 1));
const rehearseApp = (app, options) => rehearse(app, "/orders", { id: "po-1" }, { effects, reset, ...options });
const play = (handler, options) => rehearseApp(once(({ step }) => handler(step)), options);
const failsWith = (rehearsal, message) => assert.rejects(rehearsal, { name: "AssertionError", message });

const BUGS = {
  "an unused idempotency id": [
    (step) => step("charge", () => call("charge")),
    /^the rehearsal failed in 1 of 6 histories:\n\nafter a crash during `charge`,\n {2}these effects were extra:\n {4}charge\n {2}Work that is interrupted/,
  ],
  "a random key": [(step) => step("charge", () => call("charge", randomUUID())), /during `charge`.*not a random one/s],
  "a row with a random id": [(step) => step("save", () => call(`save ${randomUUID()}`)), /during `save`.*extra:\s+save <random>.*a unique row/s],
  "a numbered row": [(step) => step("save", () => call(`save ${effects.length}`)), /during `save`.*extra:\s+save 1\s.*a unique row/s],
  "a swallowed error": [
    (step) => step("ship", (id) => callCarrier(id).catch(() => {})),
    /after a provider's transient error at `ship`,.*missing:\s+ship\s+The provider's error was lost/s,
  ],
  "a swallowed error without steps": [({ run }) => callCarrier(run.effectId).catch(() => {}), /after a provider's transient error,.*was lost/s],
  "a `permanent` that matches the provider's transient error": [
    (step) => step("ship", callCarrier, { permanent: (error) => error instanceof Busy }),
    /error at `ship`,\s+the event ended as failed.*must not count as permanent/s,
  ],
  "an effect outside a step": [
    async (step) => (call("mail"), await keyed(step, "charge")),
    /crash before `charge`.*extra:\s+mail\s+Code outside steps/s,
  ],
  "an effect before a sleep": [async (step) => (call("mail"), await step.sleep("trial", DAY)), /crash before `trial`.*Code outside steps/s],
  "an early return": [
    async (step) => {
      if (effects.includes("save")) return;
      await keyed(step, "save");
      await keyed(step, "ship");
    },
    /crash before `ship`.*missing:\s+ship\s+The retry left work out/s,
  ],
  "a variable set in a step": [
    async (step) => {
      let price;
      await step("quote", () => void (price = 7));
      await step("charge", (id) => call(`charge ${price}`, id));
    },
    /extra:\s+charge undefined.*missing:\s+charge 7\s+The retry used other values/s,
  ],
  "a variable that a retry can't do without": [
    async (step) => {
      let quote;
      await step("quote", () => void (quote = { cents: 7 }));
      await step("charge", (id) => call(quote.cents, id));
    },
    /ended as failed: TypeError.*\(rehearsal.test.mjs:\d+\).*A retry skips finished steps/s,
  ],
  "a random step name": [(step) => step(randomUUID(), (id) => call("charge", id)), /only one of two runs had the step/],
  "a step that depends on the run": [(step) => keyed(step, `charge ${step.run.history}`), /The retry ran other steps/],
  "a refund after any error": [
    async (step) => {
      await keyed(step, "charge");
      await keyed(step, "ship").catch(async (error) => Promise.reject((await keyed(step, "refund"), error)));
    },
    /transient failure of `ship`.*extra:\s+refund\s+The handler took a transient error for a final one/s,
  ],
  "a rejection after any error": [(step) => keyed(step, "ship").catch(() => deadLetter("no")), /ended as dead-lettered.*A transient error must/s],
  "a `permanent` that matches any error": [
    (step) => keyed(step, "ship", { permanent: () => true }),
    /transient failure of `ship`.*must not count as permanent/s,
  ],
  "an effect in a catch block": [
    (step) => keyed(step, "ship").catch((error) => Promise.reject((call("refund"), error))),
    /failed in 1 of 6 histories:\s+after a transient failure of `ship`.*extra:\s+refund/s,
  ],
  "an effect in a finally block": [(step) => keyed(step, "ship").finally(() => call("mail")), /the handler's end.*extra:\s+mail\s+Code outside/s],
  "a name that is used twice": [async (step) => [await keyed(step, "mail"), await keyed(step, "mail")], /already used its name/],
  "an effect without steps or a key": [() => call("mail"), /crash at the handler's end.*`step.run.effectId`/s],
  "an uncaught permanent failure": [
    (step) => step("ship", () => Promise.reject(new Refused("no")), { permanent: () => true }),
    /without a fault, the event ended as failed: PermanentFailure: no. Every retry gets/,
  ],
  "an endless retry": [(step) => step.retryAfter(DAY), /ended as failed: .*asks for a retry/],
  "a list of effects that stays empty": [(step) => step("load", String), /nothing to compare.*pass a function/],
  "a rejected message without effects": [() => deadLetter("no street"), /nothing to compare.*dead-lettered: no street/],
};

for (const [bug, [handler, message]] of Object.entries(BUGS)) test(`${bug} is found`, () => failsWith(play(handler), message));

test("the result has the steps, the effects and the number of histories", async () => {
  const result = await play(async (step) => {
    await keyed(step, "charge");
    await step.sleep("trial", DAY);
    await Promise.all(["mail", "ship"].map((name) => step(name, (id) => setImmediate().then(() => call(name, id)))));
  });
  const all = ["charge", "mail", "ship"];
  assert.deepEqual(result, { steps: ["charge", "trial", "mail", "ship"], effects: all, effectsWithoutSignals: all, histories: 13, isSampled: false });
});

test("a handler may rightly do nothing", async () => {
  assert.deepEqual((await play(() => {})).effects, []);
  assert.deepEqual((await play((step) => step("load", String), { effects: () => effects })).steps, ["load"]);
});

test("a handler without steps passes with the run's effect id, which all histories share", async () => {
  const result = await play(({ run }) => call(run.effectId, run.effectId));
  assert.deepEqual([result.steps, result.histories], [[], 3]);
});

test("compensation for a permanent failure passes", async () => {
  const result = await play(async (step) => {
    await keyed(step, "charge");
    try {
      await step("ship", () => Promise.reject(new Refused("no")), { permanent: (error) => error instanceof Refused });
    } catch (error) {
      if (!(error instanceof PermanentFailure && error.type === "Refused")) throw error;
      await keyed(step, "refund");
    }
  });
  assert.deepEqual(result.effects, ["charge", "refund"]);
});

test("a provider's transient error must not be permanent", async () => {
  const handler = (Final) => (step) =>
    step("ship", callCarrier, { permanent: (error) => error instanceof Final }).catch((error) => (error.type ? keyed(step, "refund") : Promise.reject(error)));
  await failsWith(play(handler(Busy)), /extra:\s+refund.*only final errors/s);
  assert.equal((await play(handler(Refused))).histories, 7);
});

test("each call of mayFail throws once in one history", async () => {
  const thrown = [];
  const request = (name) => setImmediate().then(() => mayFail(name)).catch((error) => Promise.reject((thrown.push(error), new Busy())));
  const ship = async (id) => (await request("label"), await request("pickup"), call("ship", id));
  const result = await play((step) => step("ship", ship), { reset: () => request("reset").then(reset) });
  await request("afterwards");
  assert.deepEqual([result.histories, thrown], [8, ["label", "pickup"]]);
});

test("the calls of mayFail are sampled", async () => {
  const parcels = [...Array(20).keys()];
  assert.equal((await play((step) => step.batch("ship", parcels, (_, id) => callCarrier(id), { key: String }))).histories, 15);
  assert.equal((await play((step) => step("ship", (id) => Promise.all(parcels.map(() => callCarrier(id)))))).histories, 11);
});

test("an effect gets only one story", async () => {
  const countStories = (handler) => play(handler).catch(({ message }) => message.split("\n\n").length - 1);
  const [[unusedId], [swallows]] = [BUGS["an unused idempotency id"], BUGS["a swallowed error"]];
  assert.equal(await countStories((step) => (call("mail"), unusedId(step))), 1);
  assert.equal(await countStories((step) => unusedId(step).then(() => swallows(step))), 2);
});

async function assertValueIsTraced(draw, form) {
  const invite = async (step, token) => {
    for (const name of ["account", "mail"]) await step(name, (id) => call(form(name, token), id));
  };
  const story = /extra:\n.*mail.*<random>.*\n.*missing:\n.*mail.*, with the value of: .*account.*\n.*used other values/;
  await failsWith(play((step) => invite(step, draw())), story);
  const result = await play(async (step) => invite(step, await step("token", () => draw())));
  assert.doesNotMatch(inspect(result.effects), /</);
}

test("a random value must be the same in each effect", async () => {
  const draws = [randomUUID, () => randomBytes(32).toString("base64url"), () => randomBytes(32).toString("hex"), () => randomInt(1e5, 1e6)];
  const forms = [(kind, token) => `${kind} ${token}`, (...pair) => pair, (kind, token) => ({ kind, token }), (...pair) => new Map([pair])];
  for (const draw of draws) for (const form of forms) await assertValueIsTraced(draw, form);
});

test("a short token without a digit is a random value", async () => {
  // A rare token has neither a digit nor a capital, so the second character is always a capital here.
  const draw = () => randomBytes(8).toString("base64url").replace(/\d|(?<=^.)./g, "X");
  await assertValueIsTraced(draw, (kind, token) => `${kind} ${token}`);
});

for (const [place, draw, form] of [
  ["after a prefix", randomUUID, (kind, token) => `${kind} user:${token}`],
  ["in compact JSON", () => randomInt(1e5, 1e6), (kind, token) => JSON.stringify({ kind, token })],
  ["before a full stop", randomUUID, (kind, token) => (kind === "mail" ? `mail Your token is ${token}.` : `account ${token}`)],
]) {
  test(`a random value is recognized ${place}`, () => assertValueIsTraced(draw, form));
}

test("an alert may have the random value of another effect", async () => {
  const result = await play(async (step) => {
    await step.allowSkip("alert");
    const token = await step("token", () => randomUUID());
    try {
      await step("ship", (id) => call(`ship ${token}`, id));
    } catch (error) {
      await step("alert", (id) => call(`alert ${token}`, id));
      throw error;
    }
  });
  assert.deepEqual(result.steps, ["token", "ship"]);
});

test("an effect is not tolerated for sharing a random value", async () => {
  const order = async (step) => {
    const token = await step("token", () => randomUUID());
    for (const name of ["account", "charge"]) await step(name, () => call(`${name} ${token}`));
  };
  await failsWith(play(order, { tolerate: "account" }), /during `charge`,\n.*extra:\n {4}charge <random>, with the value of: account <random>\n/);
  await play(order, { tolerate: ["account", "charge"] });
});

test("a time is not taken for a random value", async () => {
  let now = Date.UTC(2030, 0);
  for (const form of [Number, BigInt, (time) => time / 1000, (time) => new Date(time), (time) => new Date(time).toISOString()]) {
    const mail = (step) => step("mail", (id) => call(["mail", randomUUID(), form(++now)], id));
    await failsWith(play(mail), /a second run differed.*Leave times and short random values out/s);
  }
});

test("masked values are noted", async (t) => {
  const printed = t.mock.method(console, "error", () => {});
  await play((step) => step("mail", (id) => call(`mail ${randomUUID()}`, id)));
  assert.ok(printed.mock.calls.some((it) => /the rehearsal has masked/.test(it.arguments[0])));
});

test("a miswired test is refused", async () => {
  const mail = (step) => keyed(step, "mail");
  await assert.rejects(play(mail, { route: "routes.toml" }), /`rehearse` has no option `route`/);
  reset();
  await failsWith(play(mail, { reset: () => {} }), /after a later `reset` differ/);
  await play(mail, { effects: () => [effects[0].toString()] });
});

test("accepted and at-most-once steps may be missing, and a tolerated effect may repeat", async () => {
  const handler = async (step) => {
    await step.acceptFailure("track");
    await keyed(step, "track").catch(() => {});
    await step("text", () => call("text"), { atMostOnce: true });
    await step("mail", () => call("mail ada"));
  };
  for (const tolerate of ["mail", ["fax", "mail"]]) await play(handler, { tolerate, strict: true });
  await failsWith(play(handler, { tolerate: "mx" }), /mail ada/);
  await failsWith(play(async (step) => (call("mail"), await keyed(step, "a")), { tolerate: "mail" }), /Code outside steps/);
});

test("an accepted step inside a finished one may be missing", async () => {
  const result = await play(async (step) => {
    await step("prepare", async () => {
      await step.acceptFailure("track");
      await keyed(step, "track").catch(() => {});
    });
    await step.sleep("rest", DAY);
  });
  assert.deepEqual(result.steps, ["prepare", "track", "rest"]);
});

test("what a catch block does after a crash is not extra", async () => {
  const handler = async (step) => {
    await step.acceptFailure("track");
    await keyed(step, "track").catch(() => call("untracked"));
  };
  for (const read of [effects, () => effects, async () => effects]) await play(handler, { effects: read });
  await play(async (step) => {
    await step.acceptFailure("track");
    await step("track", (id) => call(`track ${randomUUID()}`, id)).catch(() => call(`untracked ${randomUUID()}`));
  });
});

test("a crashed run releases its lock, even if reading the effects needs it", async () => {
  let queue = Promise.resolve();
  const withLock = (work) => (queue = queue.then(work, work));
  const result = await play((step) => withLock(() => keyed(step, "ship")), { effects: () => withLock(() => effects) });
  assert.deepEqual(result.effects, ["ship"]);
});

test("an endless retry of an inner step or under new names is abandoned after a crash, and a parallel step ends first", async () => {
  let running = 0;
  const slow = (step) => step("slow", (id) => (running++, setImmediate().then(() => (running--, call("slow", id)))));
  const result = await play((step) => {
    if (running) call("overlap");
    return Promise.all([slow(step), step("outer", () => insist(() => keyed(step, "inner")))]);
  });
  assert.deepEqual(result.effects.sort(), ["inner", "slow"]);
  await play((step) => insist((turn) => step(`ship-${turn}`, () => call("ship", step.run.effectId))));
});

test("an alert passes with allowSkip", () =>
  play(async (step) => {
    await step.allowSkip("alert");
    await keyed(step, "ship").catch(async (error) => Promise.reject((await keyed(step, "alert"), error)));
  }));

test("a large fan-out is sampled", async () => {
  const users = [...Array(30).keys()];
  const bill = (work) => play((step) => step.batch("bill", users, work, { key: String }));
  const result = await bill((user, id) => call(user, id));
  assert.deepEqual([result.effects, result.steps.length, result.histories, result.isSampled], [users, 30, 12, true]);
  await failsWith(bill((user) => call(user)), /failed in 3 of 12 histories.*during `bill\/0`/s);
});

test("an endless polling loop is stopped", async () => {
  const result = await play(async (step) => {
    for (let round = 0; ; round++) {
      await keyed(step, `poll-${round}`);
      await step.sleep(`pause-${round}`, DAY);
    }
  });
  assert.deepEqual([result.effects.length, result.isSampled], [30, true]);
});

test("each value of a signal and its timeout are rehearsed", async () => {
  const approve = (expire) => async (step) => {
    const answer = await step.waitFor("approved", DAY);
    await (answer === null ? expire(step) : keyed(step, answer ? "ship" : "decline"));
  };
  const correct = approve((step) => keyed(step, "expire"));
  const result = await play(correct, { signals: [["approved", true], ["approved", false]] });
  assert.deepEqual([result.steps, result.effects], [["approved", "ship", "decline", "expire"], ["ship"]]);
  assert.deepEqual(result.effectsWithoutSignals, ["expire"]);
  await failsWith(play(approve((step) => step("expire", () => call("expire"))), { signals: { approved: true } }), /during `expire`,\n/);
  await failsWith(play(correct, { signals: { aproved: true } }), /never waits for the signal `aproved`/);
});

test("a signal may come during a second wait, or between two if the first is interim", async () => {
  const endings = new Set();
  const remind = async (step, wait = step.interimWait) => {
    const first = await wait("paid", DAY);
    if (!first) await keyed(step, "remind");
    await keyed(step, first || (await step.waitFor("paid", DAY)) ? "ship" : "expire");
    endings.add(effects.join());
  };
  const result = await play((step) => remind(step), { signals: { paid: 1 } });
  assert.deepEqual([result.steps, [...endings]], [["paid", "ship", "remind", "expire"], ["ship", "remind,expire", "remind,ship"]]);
  await failsWith(play((step) => remind(step, step.waitFor)), /waited for `paid` again.*Use `interimWait`/);
});

test("effects that depend on a signal's timing are found", () =>
  failsWith(
    play((step) => step.waitFor("paid", DAY).catch((error) => Promise.reject((call("remind", "once"), error))), { signals: { paid: 1 } }),
    /without a fault, with the signal `paid` before the event,.*must not depend on when/s,
  ));

test("what the handler sends through the proxy counts, and an event only once for its id", async () => {
  const fake = new FakeProxy();
  await play(async (step) => [await step.publish("announce", "sales", 1), await step.cancel("trials", 1), await signal("trials", 2, "paid")]);
  await failsWith(play((step) => step.publish("announce", "sales", step.run.attempt)), /extra:\s+.*published.*data: 2/);
  await failsWith(play(async (step) => [await keyed(step, "a"), await step.signal("trials", 1, "paid", step.run.attempt)]), /signalled.*value: 2/);
  await signal("trials", 3, "paid");
  assert.equal(fake.signalled.length, 1);
});

test("a signal or a cancel that a retry repeats is not extra, and the first value counts", async () => {
  const result = await play(async (step) => {
    await step.signal("trials", ["acme", 1], "paid", step.run.attempt);
    await step.cancel("reminders", 1);
    await step("tell", () => step.signal("trials", 2, "paid"));
    await step.sleep("rest", DAY);
    await step.signal("trials", 3, "paid");
  });
  assert.deepEqual(result.steps, ["tell", "rest"]);
});

test("effects may be rows that are read later, in any order of keys, and reset can't change the result", async () => {
  const [row, lines] = [{}, []];
  const save = (step) => step("save", () => void Object.assign(row, step.run.attempt > 1 ? { lines, id: 1n } : { id: 1n, lines }, { size: (lines[0] = 7) }));
  let resets = 0;
  const clear = async () => {
    await setImmediate();
    resets++;
    for (const key of Object.keys(row)) delete row[key];
  };
  const result = await play(save, { effects: async () => [row], reset: clear });
  await clear();
  lines.length = 0;
  assert.deepEqual([result.effects, resets], [[{ id: 1n, lines: [7], size: 7 }], result.histories + 2]);
});

test("effects may be the calls of a mock", async () => {
  const mail = mock.fn(async () => {});
  const options = { effects: () => mail.mock.calls, reset: () => mail.mock.resetCalls() };
  const handler = (step) => step("mail", () => mail({ to: "ada" }));
  await play(handler, { ...options, tolerate: "ada" });
  await failsWith(play(handler, options), /extra:\s+\[ \{ to: 'ada' \} \]/);
});

test("the route's settings apply", async (context) => {
  const ignores = (step) => keyed(step, "ship").catch(() => {});
  const routes = writeRoutes('path = "/orders"\nconsumer = "orders"\nstrict = true');
  await play(ignores, { routes });
  await play(ignores, { routes, strict: false });
  await failsWith(play((step) => step.sleep("trial", DAY), { routes }), /`timers` in the proxy/);
  await failsWith(play((step) => step.publish("announce", "sales", 1), { routes }), /no such topic/);
  assert.equal((await play(() => call("mail"), { routes: writeRoutes('path = "/orders"\nconsumer = "orders"\nat-most-once = true') })).histories, 3);

  const [folder, other] = [process.cwd(), writeRoutes('path = "/other"\nstrict = true')];
  context.after(() => process.chdir(folder));
  await assert.rejects(play(ignores, { routes: other }), /no route for \/orders/);
  process.chdir(dirname(routes));
  await play(ignores);
  process.chdir(dirname(other));
  await play(ignores);
});

test("once gets the data of an envelope, and the request has the envelope and the headers", async () => {
  const handler = once(async ({ data, step }, request) => call([data, await request.json(), request.headers.get("x-shop")], step.run.effectId));
  const envelope = { message: { data: btoa("7") } };
  const result = await rehearse(handler, "/", envelope, { effects, reset, headers: { "X-Shop": "acme" } });
  assert.deepEqual(result.effects, [[7, envelope, "acme"]]);
});

/** Each builds an app from a handler of `once`, and one from a function of the request's headers and body. */
const FRAMEWORKS = {
  Hono: [
    (handler) => new Hono().post("/orders", handler),
    (work) => new Hono().post("/orders", async (c) => c.json(await work(c.req.raw.headers, await c.req.json()))),
  ],
  Fastify: [
    (handler, logger) => fastify({ logger }).post("/orders", handler),
    (work) => fastify().post("/orders", (request) => work(request.headers, request.body)),
  ],
  Express: [
    (handler) => express().post("/orders", handler),
    (work) => express().post("/orders", express.json(), async (request, response) => response.json(await work(request.headers, request.body))),
  ],
  "Next.js": [(handler) => handler, (work) => async (request) => Response.json(await work(request.headers, await request.json()))],
};

for (const [name, [withOnce, withoutOnce]] of Object.entries(FRAMEWORKS)) {
  test(`${name} is rehearsed with once, and logs nothing`, async (context) => {
    const log = context.mock.method(console, "error", () => {});
    const build = (work) => withOnce(once(({ data, step }) => step("charge", (id) => work(data.id, id))), { stream: { write: log } });
    assert.deepEqual((await rehearseApp(build(call))).effects, ["po-1"]);
    await failsWith(rehearseApp(build((order) => call(order))), /crash during `charge`/);
    assert.equal(log.mock.callCount(), 0);
  });

  test(`${name} gets a new delivery if a crashed run retries its step without limit`, async () => {
    const ship = (step) => insist(() => keyed(step, "ship")).then(() => "shipped");
    for (const app of [withOnce(once(({ step }) => ship(step))), withoutOnce((headers) => ship(steps(headers)))]) {
      const { errorHandler } = app;
      assert.deepEqual((await rehearseApp(app)).effects, ["ship"]);
      assert.deepEqual([app.errorHandler, hasSubscribers("tracing:fastify.request.handler:error")], [errorHandler, false]);
    }
  });

  test(`${name} is rehearsed without once`, async () => {
    const build = (handler) => withoutOnce((headers, body) => handler(steps(headers), body));
    const slow = (step) => step("slow", (id) => setImmediate().then(() => call("slow", id)));
    const result = await rehearseApp(build((step, { id }) => Promise.all([keyed(step, id), slow(step)])));
    assert.deepEqual(result.effects, ["po-1", "slow"]);
    await failsWith(rehearseApp(build(BUGS["an uncaught permanent failure"][0])), /Every retry gets/);
    await failsWith(rehearseApp(build(BUGS["a rejection after any error"][0])), /dead-lettered/);
  });
}

test("a path that the app doesn't serve fails with its status", async () => {
  for (const app of [new Hono(), fastify(), express()]) await failsWith(rehearseApp(app), /the response is 404/);
});

test("an early response doesn't end the run", async () => {
  const handler = once(async ({ step }, _, response) => {
    response.end();
    await step("first", () => setImmediate());
    await step("second", (id) => setImmediate().then(() => call("second", id)));
  });
  assert.deepEqual((await rehearseApp(express().post("/orders", handler))).effects, ["second"]);
});

test("a response before a step's end fails without once", () => {
  const handler = async (request) => {
    const step = steps(request.headers);
    await new Promise((begin) => void step(`mail ${step.run.attempt}`, () => (begin(), setImmediate())));
    return new Response();
  };
  return failsWith(rehearseApp(handler), /is an `await` missing/);
});

test("a wrong argument is named", async () => {
  await assert.rejects(rehearseApp({}), /takes an app of Hono/);
  await assert.rejects(rehearse(once(String), "/", {}), /`effects` and `reset`/);
});

const ROUTE = 'path = "/orders"\nconsumer = "orders"\n';
const poll = (step) => step.run.attempt <= 5 && step.retryAfter(DAY);
const REFUSED = {
  "a key that the message lacks": ['key = "/order_id"', String, /unkeyed.*\/order_id/],
  "an unguarded duplicate": ['key = "/order_id"\nallow-unguarded = true', String, /after a duplicate,.*extra:\s+charge/s],
  "an entity that the message lacks": ['serialize = "/customer"', String, /\/customer/],
  "a version that the message lacks": ['serialize = "/id"\nnewest = "/version"', String, /\/version/],
  "a mistyped option": ['kye = "/id"', String, /would not start: .*unknown field `kye`/],
  "a sleep over the limit": ["timers = true", (step) => step.sleep("renewal", { days: 367 }), /limited to 366 days/],
  "a step with a sleep's name": ["timers = true", (step) => step.sleep("trial", DAY).then(() => step("trial", String)), /an earlier sleep or wait has/],
  "a large signal": ["", (step) => step.signal("trials", 1, "paid", "x".repeat(33_000)), /32768 bytes/],
  "a signal to a blank key": ["", (step) => step.signal("trials", " ", "paid"), /signal: .*key/],
  "a signal to a mistyped consumer": ["", (step) => step.signal("order", 1, "paid"), /no route has the consumer name `order`/],
  "18 MB of values": ["max-failures = 1", (step) => step.batch("page", [...Array(18).keys()], () => "x".repeat(1e6), { key: String }), /page\/17` did not run/],
  "more later retries than max-failures": ["timers = true\nmax-failures = 3", poll, /limit of failed runs/],
};

for (const [name, [route, then, message]] of Object.entries(REFUSED)) {
  const handler = async (step) => void (await keyed(step, "charge"), await then(step));
  test(`${name} fails as in production`, () => failsWith(play(handler, { routes: writeRoutes(ROUTE + route) }), message));
}

test("a function is rehearsed with its own options, and its event needs no id", async () => {
  const event = { specversion: "1.0", type: "test", data: { id: "po-1" } };
  const playFunction = (key) => rehearse(once({ consumer: "orders", key }, ({ step }) => keyed(step, "charge")), event, { effects, reset });
  assert.deepEqual((await playFunction("/id")).effects, ["charge"]);
  await failsWith(playFunction("day:Europe/Berln"), /would not start: .*zone/);
  await failsWith(playFunction("month:UTC"), /would not start: .*ttl/);
});

test("a signed route needs no secret, and fake timers stop nothing", async (context) => {
  context.mock.timers.enable();
  const routes = writeRoutes(`${ROUTE}sender = "stripe"\nsecret-from = "MISSING"\ntimers = true`);
  const handler = once(({ step }) => step.sleep("rest", DAY).then(() => keyed(step, "charge")));
  for (const app of [handler, express().post("/orders", handler)]) assert.deepEqual((await rehearseApp(app, { routes })).effects, ["charge"]);
});
