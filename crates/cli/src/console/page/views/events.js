// The list of events, by status. With an error's pattern, it is one group of failures.

/** @import { Column, Context, EventRow, Handler, View } from '../types.ts' */
import { detailText, h } from '../dom.js';
import { FIRST_LIMIT, batchOf, describeCoverage, isFromScan, isListedAsFailure, readList, readOpen, scanForFailuresButton, sharedStep } from '../events.js';
import { count, number, timestamp } from '../format.js';
import { replayButton } from '../replay-dialog.js';
import { eventHref, href, hrefWith } from '../router.js';
import { SELECT_COLUMN, replayableRows, selectionBar, setSelectable } from '../selection.js';
import { STATUSES, eventBadge, isFailure } from '../status.js';
import { paginate, rowLink, table } from '../table.js';
import { escapeUnseen, oneLine } from '../text.js';
import { emptyState, heading, mono, pattern } from '../widgets.js';

const MAX_IDS_IN_COMMAND = 10;
const LIMIT_GROWTH = 5;
const FILTERS = ['consumer', 'text', 'from', 'to'];

/** A refresh must not close the form. */
let isFormOpen = false;

/** @type {Column<EventRow>[]} */
export const EVENT_COLUMNS = [
  { name: 'Key', style: 'lead narrow', cell: (event) => rowLink(eventHref(event), event.display, event.display) },
  { name: 'Status', style: 'state', cell: eventBadge },
  { name: 'Detail', style: 'wide soft', cell: ({ detail }) => h('span', { class: 'clipped', title: oneLine(detail) }, ...detailText(detail)) },
  { name: 'Updated', style: 'when', cell: (event) => timestamp(event.last_at) },
];

/** @param {string} current @param {EventRow[]} failures @param {Handler[]} handlers */
function statusTabs(current, failures, handlers) {
  const tab = (/** @type {string} */ status) => {
    const size = isFailure(status)
      ? failures.filter((failure) => failure.event_status === status).length
      : handlers.reduce((sum, { counts }) => sum + (status === 'waiting' ? (counts.waiting ?? 0) : 0), 0);
    const link = hrefWith({ status, pattern: null, step: null, limit: null });
    return h('a', { href: link, 'aria-current': status === current && 'true' }, status || 'open', size > 0 && ` ${number(size)}`);
  };
  return h('nav', { class: 'tabs', 'aria-label': 'Status' }, ...['', ...STATUSES].map(tab));
}

/** @param {URLSearchParams} params */
function filterForm(params) {
  const field = (/** @type {string} */ name, /** @type {string} */ label, /** @type {string} */ type) =>
    h('label', {}, label, h('input', { name, type, step: type !== 'search' && 1, value: params.get(name) ?? '' }));
  const form = h(
    'form',
    { class: 'range' },
    field('consumer', 'Consumer', 'search'),
    field('text', 'Key, id or error', 'search'),
    field('from', 'Began from (UTC)', 'datetime-local'),
    field('to', 'Began before (UTC)', 'datetime-local'),
    h('button', { type: 'submit' }, 'Apply'),
  );
  form.addEventListener('submit', (event) => {
    event.preventDefault();
    location.hash = hrefWith(Object.fromEntries([...new FormData(form)].map(([name, value]) => [name, String(value).trim()])));
  });
  const active = FILTERS.flatMap((name) => params.get(name) || []).join(', ');
  const toggle = (/** @type {Event} */ { target }) => (isFormOpen = target instanceof HTMLDetailsElement && target.open);
  return h('details', { open: isFormOpen, toggle }, h('summary', {}, active ? `Filter: ${active}` : 'Filter'), form);
}

/**
 * Times are in UTC, unless they name a zone.
 * @param {URLSearchParams} params
 * @returns {(event: EventRow) => boolean}
 */
function filterOf(params) {
  const time = (/** @type {string} */ name, /** @type {number} */ open) => {
    const text = params.get(name);
    const parsed = text ? Date.parse(/T[\d:.]+$/.test(text) ? `${text}Z` : text) : open;
    if (Number.isNaN(parsed)) throw new Error(`The filter's "${name}" is not a time.`);
    return parsed;
  };
  const [from, to] = [time('from', -Infinity), time('to', Infinity)];
  const [consumer, wanted, text] = [params.get('consumer'), params.get('pattern'), params.get('text')?.toLowerCase() ?? ''];
  return (event) => {
    const since = Date.parse(event.since ?? '') || 0;
    const isInGroup = event.pattern === wanted && batchOf(event) === params.get('step') && event.consumer === consumer;
    return (
      (wanted === null ? !consumer || event.consumer === consumer : isInGroup) &&
      since >= from &&
      since < to &&
      [event.display, event.event_id, event.detail].join('\n').toLowerCase().includes(text)
    );
  };
}

/**
 * Shorter arguments that select a group's requests in a terminal.
 * @param {EventRow[]} group
 */
function selectGroup(group) {
  const [{ consumer, error }, step] = [group[0], sharedStep(group)];
  const filters = Object.entries({ consumer, step, error }).flatMap(([name, value]) => (value ? [`--${name}=${value}`] : []));
  // An escaped filter would match nothing.
  if (group.length <= MAX_IDS_IN_COMMAND || filters.some((filter) => filter !== escapeUnseen(filter))) return undefined;
  return ['--all', ...filters, ...(group.some(isFromScan) ? ['--scan'] : [])];
}

/** @param {Context} context @param {string} status */
async function readEvents(context, status) {
  const { failures, others, totals } = await readOpen(context);
  const consumer = context.params.get('consumer');
  const isOwn = (/** @type {{ consumer: string | null }} */ named) => !consumer || named.consumer === consumer;
  const tabs = statusTabs(status, failures.filter(isOwn), totals.handlers.filter(isOwn));
  if (!status) return { tabs, all: [...failures, ...others], isCut: others.length >= FIRST_LIMIT, next: null };
  if (isFailure(status)) return { tabs, all: failures.filter((row) => row.event_status === status), isCut: false, next: null };
  const limit = Math.max(1, parseInt(context.params.get('limit') ?? '', 10) || FIRST_LIMIT);
  const list = await readList(context, [`--status=${status}`, ...(consumer ? [`--consumer=${consumer}`] : [])], limit);
  return { tabs, all: list.rows, isCut: list.totals.has_unread_keys || list.rows.length >= limit, next: limit * LIMIT_GROWTH };
}

/** @type {View} */
export async function eventsView(context) {
  const { params } = context;
  const status = STATUSES.find((status) => status === params.get('status')) ?? '';
  const { tabs, all, isCut, next } = await readEvents(context, status);
  const [matching, isGroup] = [all.filter(filterOf(params)), params.has('pattern')];
  const selectable = matching.filter((event) => event.is_stored && isListedAsFailure(event));
  setSelectable(selectable);
  const more =
    isCut &&
    (next
      ? h('a', { href: hrefWith({ limit: String(next), page: params.get('page') }) }, `Read up to ${number(next)}`)
      : h('a', { href: hrefWith({ status: 'waiting' }) }, 'See the waiting events'));
  const { rows, pager } = paginate(matching, params, more);
  const [replayable, error] = [replayableRows(selectable), matching[0]?.error ?? params.get('pattern') ?? ''];
  const isWholeGroup = isGroup && !['text', 'from', 'to'].some((name) => params.has(name));
  const size = isGroup || matching.length === all.length ? '' : `${number(matching.length)} of `;
  const total = count(isGroup ? matching.length : all.length, `${status || 'open'} event`);
  const top = heading({
    trail: isGroup ? [['Overview', '#/']] : undefined,
    title: isGroup ? h('span', { class: 'mono' }, ...pattern(error)) : 'Events',
    summary: [h('span', {}, size + total, params.has('step') && ' in step ', mono(params.get('step')))],
    actions: [
      replayable.length > 0 &&
        replayButton(`Replay ${replayable.length === matching.length ? 'all ' : ''}${number(replayable.length)}`, replayable, isWholeGroup ? selectGroup(matching) : undefined),
    ],
  });
  const unstored = matching.filter((event) => isFailure(event.event_status) && !event.can_replay).length;
  const note = `${count(unstored, 'event')} can't be replayed. Without a stored request, an event must be delivered again. If Pub/Sub has given up, use pushonce receive and pushonce redrive.`;
  const list = table(selectable.length ? [SELECT_COLUMN, ...EVENT_COLUMNS] : EVENT_COLUMNS, rows);
  const nothing = isGroup ? 'No open failure has this error' : all.length ? 'No event matches this filter' : `No ${status || 'open'} events`;
  const content = [
    top,
    !isGroup && h('div', { class: 'controls' }, tabs, filterForm(params)),
    unstored > 0 && h('p', { class: 'note' }, note),
    matching.length
      ? h('div', { class: 'card' }, selectable.length > 0 && selectionBar(), list, pager)
      : emptyState(nothing, isCut ? 'Not every record was read.' : '', more, isGroup && h('a', { href: href('') }, 'Overview')),
    (!status || status === 'stuck') &&
      h('div', { class: 'toolbar' }, h('p', { class: 'soft small' }, describeCoverage()), scanForFailuresButton()),
  ];
  return { title: isGroup ? error : 'Events', content };
}
