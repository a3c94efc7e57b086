import { test } from "node:test";
import express from "express";
import { assertProxyWakesHandler, assertSignalsAndCancelsArrive } from "./scenarios.mjs";

// In this environment, Express doesn't log errors.
const serve = (handler) => express().set("env", "test").post("/", handler);

test("the proxy wakes an Express handler", (context) => assertProxyWakesHandler(context, serve));

test("a page and an Express handler signal and cancel through the proxy", (context) => assertSignalsAndCancelsArrive(context, serve));
