// Keeps the last lists, so that paging, filtering and going back to a list read nothing from the store.

/** @import { Context } from './types.ts' */
import { readRows } from './cli.js';

const MAX_LISTS = 8;

/** @type {Map<string, { rows: unknown[], warnings: string[], at: number }>} */
const lists = new Map();
let oldestRead = Infinity;

/**
 * @template Row
 * @param {string[]} args
 * @param {Pick<Context, 'signal' | 'warn'>} context
 * @returns {Promise<Row[]>}
 */
export async function readCached(args, { signal, warn }) {
  const name = JSON.stringify(args);
  let list = lists.get(name);
  if (!list) {
    /** @type {string[]} */
    const warnings = [];
    list = {
      rows: await readRows(args, { signal, warn: (message) => warnings.push(message) }),
      warnings,
      at: Date.now(),
    };
  }
  lists.delete(name);
  lists.set(name, list);
  for (const stale of [...lists.keys()].slice(0, -MAX_LISTS)) lists.delete(stale);
  oldestRead = Math.min(oldestRead, list.at);
  list.warnings.forEach((message) => warn(message));
  return /** @type {Row[]} */ (list.rows);
}

/** When the oldest list that was used since the last call was read. */
export function takeReadTime() {
  const at = new Date(Math.min(oldestRead, Date.now()));
  oldestRead = Infinity;
  return at;
}

export function clearCache() {
  lists.clear();
}
