// What the Node.js apps share. An order's id selects its fault, and its side effects are lines in a file of that name.
import { createHash } from "node:crypto";
import { appendFileSync, existsSync, readFileSync, writeFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { deadLetter, requireGuard, steps } from "pushonce";

export function login(request, response) {
  response.cookie("user", request.body.user).redirect("/");
}

export function describeUpload(request, bytes) {
  return { user: request.headers.cookie.split("=")[1], sha256: createHash("sha256").update(bytes).digest("hex") };
}

export async function fulfil(request, response) {
  const run = requireGuard(request.headers);
  const { id } = JSON.parse(Buffer.from(request.body.message.data, "base64"));
  if (id === "rejected") return response.set(deadLetter("no such größe\r\nx-injected: 1")).end();
  const ledger = `${process.env.LEDGER}/${id}`;
  appendFileSync(ledger, "");
  const note = (event) => appendFileSync(ledger, `${event}\n`);
  const waitFor = async (event) => {
    const signal = AbortSignal.timeout(600_000);
    while (!readFileSync(ledger, "utf8").includes(event)) await setTimeout(20, null, { signal });
  };

  const step = steps(request.headers);
  const [receipt] = await Promise.all([
    step("charge", async () => {
      note("charge");
      if (id === "parallel") await waitFor("resume");
      return { amount: "19.90" };
    }),
    step("reserve", async () => {
      if (id !== "parallel" || run.attempt > 1) return;
      await waitFor("charge");
      note("failure");
      throw new Error("the warehouse is down");
    }),
  ]);
  if (id.startsWith("killed") && !existsSync(`${ledger}.pid`)) {
    writeFileSync(`${ledger}.pid`, String(process.pid));
    note("pause");
    await waitFor("resume");
  }
  await step("mail", () => note(`mail ${receipt.amount}`));
  response.end();
}
