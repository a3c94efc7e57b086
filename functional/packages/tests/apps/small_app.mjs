import { writeFileSync } from "node:fs";
import express from "express";
import { once } from "pushonce";

const command = once(async ({ data, step }) => {
  await step("reply", () => writeFileSync(`${process.env.LEDGER}/replies`, `${data.text}\n${data.tag.length}\n`));
});

express().post("/slack", command).listen(Number(process.env.PORT), "127.0.0.1");
