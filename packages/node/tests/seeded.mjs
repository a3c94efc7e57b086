// Values that look like those of `node:crypto`, and are the same in each run of a test.
import { hash } from "node:crypto";
import { beforeEach } from "node:test";

let draws = 0;
beforeEach(() => {
  draws = 0;
});

/** At most 32 bytes. */
export function randomBytes(size) {
  draws += 1;
  return hash("sha256", String(draws), "buffer").subarray(0, size);
}

export function randomInt(min, max) {
  return min + (randomBytes(4).readUInt32BE() % (max - min));
}

export function randomUUID() {
  return randomBytes(16).toString("hex").replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}
