// The handler of the apps that use `once`. An order's first email fails.
import { appendFileSync, readFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { deadLetter, once } from "pushonce";

export const PAGE = "<!DOCTYPE html><html><body>Shop</body></html>";

export const orders = once((context, request, response, next) => {
  const { id } = context.data;
  const error = new Error("the catalogue is down");
  if (id === "returned-error") return error;
  if (id === "passed-on") return next ? next(error) : response.send(error);
  if (id === "missing-file") return response.sendFile("/no/such/file");
  if (id === "callback") return void setTimeout(50).then(() => (next ? next(error) : response.send(error)));
  if (id === "late-status") return void (response.send("ok"), response.status(500));
  if (id === "thrown-rejection") throw deadLetter("no such article");
  if (id === "shared-name") return context.step.batch("parcel", "ab", () => context.step("label", () => 1), { key: String });
  if (id === "bare-rejection") return deadLetter("no such article");
  if (id === "rejection-as-json") return void response.json(deadLetter("no such article"));
  return fulfil(context, response);
});

async function fulfil({ data, step }, response) {
  if (data.id === "refused") return new Response("no", { status: 500 });
  if (data.id === "rejected") return new Response(null, { headers: deadLetter("no such article") });
  if (data.id === "early") {
    response.send({});
    await setTimeout(200);
  }
  const ledger = `${process.env.LEDGER}/${data.id}`;
  await step("charge", () => appendFileSync(ledger, "charge\n"));
  // The missing `await` is deliberate.
  step("mail", () => {
    const isDown = !readFileSync(ledger, "utf8").includes("down");
    appendFileSync(ledger, isDown ? "down\n" : "mail\n");
    if (isDown) throw new Error("the mail server is down");
  });
}
