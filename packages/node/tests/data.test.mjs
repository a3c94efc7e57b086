import assert from "node:assert/strict";
import test from "node:test";
import { once } from "pushonce";
import { FakeProxy } from "pushonce/testing";

async function read(data) {
  let seen;
  await once((context) => void (seen = context.data))(new Request("http://localhost", { method: "POST", headers: new FakeProxy({ data }).deliver() }));
  return seen;
}

test("no number is rounded", async () => {
  const json = String.raw`\ufeff{"id": 1900000000000000123, "n": -7, "share": 0.10000000000000001, "wei": 1.000000000000000001, "text": "\" 1900000000000000123"}`;
  const expected = { id: "1900000000000000123", n: -7, share: 0.1, wei: "1.000000000000000001", text: '" 1900000000000000123' };
  assert.deepEqual(await read(Buffer.from(json.replace("\\ufeff", "\ufeff"))), expected);
});

test("no letter is replaced", () => assert.rejects(read(Buffer.from('{"name": "Zoë"}', "latin1")), /not UTF-8/));
