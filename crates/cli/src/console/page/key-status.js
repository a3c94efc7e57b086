// A key's status in words, and the columns of a list of keys.

/** @import { Column, Key } from './types.ts' */
import { ago, duration } from './format.js';
import { keyHref } from './router.js';
import { rowLink } from './table.js';
import { badge, clipped } from './widgets.js';

/**
 * A key whose record is done may still have been rejected, or never have finished.
 * @param {Key} key
 */
export function describeStatus(key) {
  const left = duration(key.left_seconds ?? 0);
  const status = (/** @type {string} */ name, /** @type {string} */ tone, /** @type {string} */ meaning) => ({
    badge: badge(name, tone),
    name,
    meaning,
  });
  switch (key.status) {
    case 'held':
      if (key.due_at) {
        const awaited = key.signal ? `the signal “${key.signal}”` : 'its timer';
        return status('waiting', 'busy', `It waits for ${awaited}, until ${new Date(key.due_at).toLocaleString()}.`);
      }
      return status('held', 'busy', `A run holds it. If that run is gone, it is free in ${left}.`);
    case 'lapsed':
      return status('lapsed', 'stuck', 'Its lease expired without a result. Another delivery would run it.');
    case 'released':
      return status('released', key.ended === 'failed' ? 'failing' : '', 'It is free. Another delivery would run it.');
    case 'started':
      return status('started', 'lost', 'Its at-most-once run began and has no success. It never runs again.');
    case 'done':
      if (key.is_cancelled) return status('cancelled', '', `An operator has closed it. Duplicates are skipped for another ${left}.`);
      if (key.attempts.at(-1)?.outcome === 'incomplete') {
        return status('incomplete', 'incomplete', 'It was acked as a success, although a step had failed.');
      }
      return key.receipt?.progress === 'rejected'
        ? status(
            'rejected',
            'dead-lettered',
            `It was acked without success. Duplicates are skipped for another ${left}.`,
          )
        : status('done', 'good', `Duplicates are skipped for another ${left}.`);
    default:
      return status(key.status, '', 'Its record has expired. A new message would run it.');
  }
}

/** @param {Key} key */
function detailOf(key) {
  const { name, meaning } = describeStatus(key);
  return (name !== 'done' && key.attempts.at(-1)?.error) || meaning;
}

/** @type {Column<Key>[]} */
export const KEY_COLUMNS = [
  { name: 'Key', style: 'lead', cell: (key) => rowLink(keyHref(key), key.display, key.display) },
  { name: 'Status', style: 'state', cell: (key) => describeStatus(key).badge },
  { name: 'Detail', style: 'wide soft', cell: (key) => clipped(detailOf(key)) },
  { name: 'Written', style: 'when', cell: (key) => ago(key.written_at) },
];
