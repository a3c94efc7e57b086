// The events that aren't over, from the index and from the last scan, and the groups of their failures.

/** @import { Context, EventRow, Named, Totals } from './types.ts' */
import { clearCache, readCached } from './cache.js';
import { readRows } from './cli.js';
import { byId } from './dom.js';
import { count } from './format.js';
import { href, keyArgument } from './router.js';
import { scanButton } from './scan.js';
import { settings } from './settings.js';

/** It doesn't count failures. */
export const FIRST_LIMIT = settings.live ? 1000 : 200;

/**
 * What the last scan found that the index doesn't have. `null` before a scan.
 * @type {Map<string, EventRow> | null}
 */
let unindexed = null;

/** @param {Named} named */
const identify = (named) => (named.key === null ? named.display : keyArgument(named));

/** @param {EventRow} event */
export const isListedAsFailure = (event) => event.pattern !== undefined;

/** @param {Pick<Context, 'signal' | 'warn'>} context @param {string[]} [filters] */
export async function readList(context, filters = [], limit = FIRST_LIMIT) {
  /** @type {(EventRow | { totals: Totals })[]} */
  const lines = await readCached(['list', '--totals', `--limit=${limit}`, ...filters], context);
  const last = lines.at(-1);
  if (!last || !('totals' in last)) throw new Error('The list has ended early.');
  if (last.totals.has_tasks) byId('tasks').hidden = false;
  return { rows: lines.filter((line) => 'display' in line), totals: last.totals };
}

/**
 * Failures come first, the newest at the top.
 * @param {Pick<Context, 'signal' | 'warn'>} context
 */
export async function readOpen(context) {
  const { rows, totals } = await readList(context);
  const [indexed, others] = [rows.filter(isListedAsFailure), rows.filter((row) => !isListedAsFailure(row))];
  indexed.forEach(forgetScanned);
  const time = (/** @type {EventRow} */ failure) => Date.parse(failure.last_at ?? '') || 0;
  const failures = [...indexed, ...(unindexed?.values() ?? [])].sort((a, b) => time(b) - time(a));
  return { failures, others, totals };
}

/** @param {AbortSignal} signal */
export function readOpenAgain(signal) {
  clearCache();
  return readOpen({ signal, warn: () => {} });
}

/**
 * The items of a batch, such as `mail/ada` and `mail/bo`, count as one step.
 * @param {Pick<EventRow, 'step'>} event
 */
export const batchOf = ({ step }) => step?.replace(/(?<=.)\/.*/s, '') ?? null;

/** @param {EventRow[]} group */
export const sharedStep = ([first, ...others]) => (others.every(({ step }) => step === first.step) ? first.step : batchOf(first));

/**
 * What a dialog describes of an event. A retry that fails in the same way leaves it unchanged.
 * @param {EventRow} event
 */
export const stateOf = (event) => JSON.stringify([event.id, event.event_status, batchOf(event), event.pattern ?? event.detail]);

/**
 * The ids of those failures that are still as they were listed.
 * @param {EventRow[]} rows @param {AbortSignal} signal
 */
export async function readUnchangedIds(rows, signal) {
  const states = new Set((await readOpenAgain(signal)).failures.map(stateOf));
  return rows.flatMap((row) => (row.id && states.has(stateOf(row)) ? [row.id] : []));
}

/**
 * No refresh would notice that a failure from a scan is resolved.
 * @param {Named} named
 */
export function forgetScanned(named) {
  unindexed?.delete(identify(named));
}

/** @param {EventRow} failure */
export const isFromScan = (failure) => unindexed?.has(identify(failure)) ?? false;

export function describeCoverage() {
  return unindexed
    ? `The last scan added ${count(unindexed.size, 'failure')} that the index doesn't have.`
    : 'A crash is listed once its lease expires. Without a stored request, only a scan finds it.';
}

export function scanForFailuresButton() {
  return scanButton(async (options) => {
    const list = ['list', '--totals', '--limit=0'];
    const read = async (/** @type {string[]} */ args) =>
      /** @type {EventRow[]} */ (await readRows(args, options)).filter(isListedAsFailure);
    const [found, indexed] = [await read([...list, '--scan', '--progress']), await read(list)];
    unindexed = new Map(found.map((failure) => [identify(failure), failure]));
    indexed.forEach(forgetScanned);
  });
}

/** @param {EventRow} failure */
export const groupHref = ({ consumer, event_status: status, step, pattern }) =>
  href('events', { consumer, status, step: batchOf({ step }), pattern });

/** @template T @param {T[]} rows @param {(row: T) => string} nameOf */
export const largestGroups = (rows, nameOf) => [...Map.groupBy(rows, nameOf).values()].sort((one, other) => other.length - one.length);

/**
 * When the first of them began.
 * @param {EventRow[]} events
 */
export function firstSince(events) {
  const first = events.reduce((first, { since }) => (since ? Math.min(first, Date.parse(since)) : first), Infinity);
  return Number.isFinite(first) ? new Date(first).toISOString() : null;
}
