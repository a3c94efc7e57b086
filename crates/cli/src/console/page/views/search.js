// Finds an event by its id, or by its key or a part of it.

/** @import { EventPage, View } from '../types.ts' */
import { readRows } from '../cli.js';
import { h } from '../dom.js';
import { formatTime } from '../format.js';
import { eventHref, href } from '../router.js';
import { scanButton } from '../scan.js';
import { pagedTable } from '../table.js';
import { emptyState, heading, mono } from '../widgets.js';
import { EVENT_COLUMNS } from './events.js';

const MATCHING = 'These events match the text or contain it.';
const ONLY_SIMILAR = 'None of these events matches exactly. Their keys only contain the text.';

/** @type {{ text: string, at: Date, found: EventPage[], verdict: string } | undefined} */
let scanned;

/** A new search starts from the index again, because a scan's result is never refreshed. */
export function forgetSearchScan() {
  scanned = undefined;
}

/**
 * `show` leaves out the keys that only contain the text if one matches exactly, and those may be the ones that fail.
 * @param {string} text @param {string[]} flags @param {Parameters<typeof readRows>[1]} options
 */
async function find(text, flags, options) {
  /** @type {EventPage[]} */
  const found = await readRows(['show', ...flags, '--', text], options);
  if (found.every((event) => event.is_partial) || found.some(({ display, id }) => [display, id].includes(text.trim()))) return found;
  // An ellipsis marks a key as shortened, so nothing matches it exactly.
  /** @type {EventPage[]} */
  const similar = await readRows(['show', ...flags, '--', `${text.trim()}…`], options);
  return [...found, ...similar.filter((other) => found.every(({ display }) => display !== other.display))];
}

/** @type {View} */
export async function searchView(context) {
  const text = context.params.get('q') ?? '';
  const scan = scanned?.text === text ? scanned : undefined;
  let verdict = scan?.verdict ?? '';
  const warn = (/** @type {string} */ message) => (verdict = message.replace(/^pushonce: | \(--scan\)/g, '').trim());
  const found = scan?.found ?? (await find(text, [], { ...context, warn }));
  const isExact = found.some((event) => !event.is_partial);
  if (isExact && found.length === 1) location.replace(eventHref(found[0]));
  const scanAll = scanButton(async (options) => {
    const found = await find(text, ['--scan', '--progress'], { ...options, warn });
    scanned = { text, at: new Date(), found, verdict };
  });
  const isUnknown = verdict.startsWith('Unknown.');
  const content = [
    heading({ title: h('span', {}, 'Search: ', mono(text)), actions: [scanAll] }),
    found.length > 0 && h('p', { class: 'note' }, isExact ? MATCHING : ONLY_SIMILAR, isUnknown && ' A scan may find more.'),
    found.length > 0 && pagedTable(EVENT_COLUMNS, found, context.params),
    !found.length && emptyState(isUnknown ? 'Unknown without a scan' : 'No event has this key or id', verdict.replace(/^Unknown\. /, '')),
    !isExact && h('p', {}, h('a', { href: href('events', { text }) }, 'Search the errors of open events')),
    scan && h('p', { class: 'soft small' }, `All keys were scanned at ${formatTime(scan.at)}.`),
  ];
  return { title: `Search: ${text}`, content };
}
