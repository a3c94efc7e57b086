// The statuses of `pushonce list`, the most urgent first.

/** @import { EventRow, Status } from './types.ts' */
import { badge } from './widgets.js';

/** @type {Status[]} */
export const FAILURES = ['dead-lettered', 'lost', 'incomplete', 'stuck', 'failing'];
/** @type {Status[]} */
export const STATUSES = [...FAILURES, 'running', 'waiting', 'stale', 'done', 'cancelled', 'discarded'];

/** @type {Partial<Record<Status, string>>} */
const TONES = { running: 'busy', waiting: 'busy', done: 'good' };

/** @param {Status | null} status @param {string} [text] */
export const statusBadge = (status, text = status ?? 'no status') =>
  badge(text, status ? (TONES[status] ?? status) : '');

/**
 * The CLI lists a key that was reset as discarded, although no request was.
 * @param {EventRow} event
 */
export const eventBadge = ({ event_status: status, id }) => statusBadge(status, status === 'discarded' && !id ? 'reset' : undefined);

/** @param {string | null} status */
export const isFailure = (status) => FAILURES.some((failure) => failure === status);
