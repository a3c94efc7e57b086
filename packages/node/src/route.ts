/** Reads what `FakeProxy` needs of a route in `routes.toml`. The proxy itself validates the file. */

import { readFileSync } from "node:fs";

export interface Route {
  consumer: string | undefined;
  isStrict: boolean;
  hasTimers: boolean;
  topics: string[];
  /** An example of the calendar period in its key. */
  period: string | undefined;
}

const EXAMPLE_PERIODS: Record<string, string> = { hour: "2026-01-15T03+00:00", day: "2026-01-15", week: "2026-W03", month: "2026-01" };
const STRING = /"([^"\n]*)"|'([^'\n]*)'/g;
const STRING_OR_COMMENT = /("[^"\n]*"|'[^'\n]*')|#.*/g;

export function readRoute(file: string, path: string): Route {
  const tables = readFileSync(file, "utf8").replace(STRING_OR_COMMENT, "$1").split(/^\s*\[\[\s*route\s*\]\]/m).slice(1);
  const patterns = tables.flatMap((table) => readStrings(readValue(table, "path") || '"/"').map((pattern) => ({ pattern, table })));
  // As in the proxy, a literal path comes before a pattern.
  patterns.sort((one, other) => one.pattern.split("{").length - other.pattern.split("{").length);
  const table = patterns.find(({ pattern }) => matches(pattern, path))?.table;
  if (table === undefined) throw new Error(`${file} has no route for ${path}`);
  const isSet = (name: string) => readValue(table, name) === "true";
  const topics = readStrings(readValue(table, "publish")).map((topic) => topic.replace(/\s*=.*/, ""));
  const [consumer] = readStrings(readValue(table, "consumer"));
  const parts = ["key", "key-fallback"].flatMap((name) => readStrings(readValue(table, name)));
  const period = findPeriod(parts);
  return { consumer, isStrict: isSet("strict"), hasTimers: isSet("timers") || isSet("deferred"), topics, period };
}

function findPeriod(keyParts: string[]): string | undefined {
  return keyParts.map((part) => EXAMPLE_PERIODS[part.replace(/\s*:.*/, "")]).find(Boolean);
}

function readValue(table: string, name: string): string {
  return new RegExp(`^\\s*["']?${name}["']?\\s*=\\s*(\\[[^\\]]*|.*)`, "m").exec(table)?.[1]?.trim() ?? "";
}

function readStrings(value: string): string[] {
  return [...value.matchAll(STRING)].map(([, double, single]) => (double ?? single ?? "").trim());
}

function matches(pattern: string, path: string): boolean {
  const toRegex = (part: string) => (part.startsWith("{*") ? ".+" : part.startsWith("{") ? "[^/]+" : part.replace(/\W/g, "\\$&"));
  return new RegExp(`^${pattern.replace(/\/$/, "").split(/(\{[^}]*\})/).map(toRegex).join("")}/?$`).test(path);
}
