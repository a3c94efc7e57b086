import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { test } from "node:test";
import { deadLetter, NotGuarded, requireGuard, StepFailed } from "pushonce";
import { FakeProxy } from "pushonce/testing";

// The guard check only parses these URLs.
process.env.PUSHONCE_LOCAL = "192.0.2.1:3001";
const guard = (url) => requireGuard({ "Pushonce-Steps": url });

test("what --local allows is accepted", () => {
  for (const authority of ["127.0.0.1:80", "127.1.2.3:1", "[::1]:1", "0.0.0.0:1", "[::]:1", "192.0.2.1:3001"]) {
    assert.doesNotThrow(() => guard(`http://${authority}/runs/a-1`), authority);
  }
});

test("other URLs are rejected", () => {
  const authorities = ["192.0.2.1:1", "192.0.2.2:3001", "127.0.0.1.invalid:1", "127.0.0.1:1@a.invalid", "127.0.0.1:99999"];
  const urls = [
    ...authorities.map((authority) => `http://${authority}/runs/a`),
    ...["admin", "runs/..", "runs/a?", "runs/a\n"].map((path) => `http://127.0.0.1:1/${path}`),
  ];
  for (const url of [undefined, "", "fake:1", ...urls]) assert.throws(() => guard(url), NotGuarded, `accepted ${url}`);
});

test("any reason is a valid header", () => {
  const reasons = { " 5% off:\r\nü ": "5%25 off:%0D%0A%C3%BC", "": "rejected", "\ud800": "%EF%BF%BD" };
  for (const [reason, header] of Object.entries({ ...reasons, ["€".repeat(999)]: "%E2%82%AC".repeat(333) })) {
    assert.deepEqual(deadLetter(reason), { "pushonce-dead-letter": header });
  }
});

test("require and import share the errors and the fake", () => {
  const required = createRequire(import.meta.url)("pushonce");
  assert.throws(() => required.steps({}), StepFailed);
  assert.equal(required.requireGuard(new FakeProxy().deliver()).attempt, 1);
});
