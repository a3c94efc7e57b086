// Finds an event by its id, or by its key or a part of it.

/** @import { EventPage, View } from '../types.ts' */
import { readCached } from '../cache.js';
import { readRows } from '../cli.js';
import { h } from '../dom.js';
import { formatTime } from '../format.js';
import { eventHref } from '../router.js';
import { scanButton } from '../scan.js';
import { pagedTable } from '../table.js';
import { emptyState, heading, mono } from '../widgets.js';
import { EVENT_COLUMNS } from './events.js';

/** @type {{ text: string, at: Date, found: EventPage[], verdict: string } | undefined} */
let scanned;

/** A new search starts from the index again, because a scan's result is never refreshed. */
export function forgetSearchScan() {
  scanned = undefined;
}

/** @type {View} */
export async function searchView(context) {
  const text = context.params.get('q') ?? '';
  const scan = scanned?.text === text ? scanned : undefined;
  let verdict = scan?.verdict ?? '';
  const warn = (/** @type {string} */ message) => (verdict = message.replace(/^pushonce: | \(--scan\)/g, '').trim());
  /** @type {EventPage[]} */
  const found = scan?.found ?? (await readCached(['show', '--', text], { ...context, warn }));
  const isExact = found.some((event) => !event.is_partial);
  if (isExact && found.length === 1) location.replace(eventHref(found[0]));
  const scanAll = scanButton(async (options) => {
    const found = await readRows(['show', '--scan', '--progress', '--', text], { ...options, warn });
    scanned = { text, at: new Date(), found: /** @type {EventPage[]} */ (found), verdict };
  });
  const answer = verdict.startsWith('Unknown.') ? 'Unknown without a scan' : 'No event has this key or id';
  const content = [
    heading({ title: h('span', {}, 'Search: ', mono(text)), actions: [scanAll] }),
    !isExact && found.length > 0 && h('p', { class: 'note' }, 'These keys only contain the text.'),
    found.length > 0 && pagedTable(EVENT_COLUMNS, found, context.params),
    !isExact && emptyState(answer, verdict.replace(/^Unknown\. | These keys only contain the text\.$/g, '')),
    scan && h('p', { class: 'soft small' }, `All keys were scanned at ${formatTime(scan.at)}.`),
  ];
  return { title: `Search: ${text}`, content };
}
