// The first page: whether all is well, what fails, and what each handler has done.

/** @import { Column, EventRow, Handler, Status, View } from '../types.ts' */
import { chart, scaleOf } from '../chart.js';
import { h } from '../dom.js';
import { batchOf, describeCoverage, firstSince, groupHref, largestGroups, readOpen, scanForFailuresButton, sharedStep } from '../events.js';
import { findingTable } from '../findings.js';
import { count, formatTime, number, timestamp } from '../format.js';
import { href } from '../router.js';
import { STATUSES, statusBadge } from '../status.js';
import { paginate, rowLink, table } from '../table.js';
import { badge, clipped, heading, pattern } from '../widgets.js';

/** @type {Column<EventRow[]>[]} */
const GROUP_COLUMNS = [
  { name: 'Error', style: 'lead', cell: ([first]) => rowLink(groupHref(first), first.error ?? '', ...pattern(first.error ?? '')) },
  { name: 'Consumer', style: 'step', cell: ([first]) => clipped(first.consumer) },
  { name: 'Step', style: 'step', cell: (group) => clipped(sharedStep(group), 'mono soft') },
  { name: 'Status', style: 'state', cell: ([first]) => statusBadge(first.event_status) },
  { name: 'Events', style: 'count', cell: (group) => h('strong', {}, number(group.length)) },
  { name: 'Since', style: 'when', cell: (group) => timestamp(firstSince(group)) },
];

/** @param {EventRow[]} failures @param {URLSearchParams} params */
function groupTable(failures, params) {
  const nameOf = (/** @type {EventRow} */ { consumer, event_status: status, step, pattern }) =>
    JSON.stringify([consumer, status, batchOf({ step }), pattern]);
  const { rows, pager, isPaged } = paginate(largestGroups(failures, nameOf), params);
  return h('div', { id: 'failures', class: 'card' }, table(GROUP_COLUMNS, rows), isPaged && pager);
}

/** @param {Handler[]} handlers @param {EventRow[]} failures */
function handlerTable(handlers, failures) {
  const failed = Map.groupBy(failures, (failure) => failure.consumer);
  /** @param {string} name @param {(handler: Handler) => number} read @returns {Column<Handler>} */
  const recent = (name, read) => ({
    name,
    style: 'count figure',
    cell: (handler) => (handler.reported_at ? number(read(handler)) : '–'),
  });
  /** @param {number} size @param {string} to */
  const link = (size, to) => (size ? h('a', { href: to }, number(size)) : h('span', { class: 'soft' }, '0'));
  /** @type {Column<Handler>[]} */
  const columns = [
    {
      name: 'Consumer',
      style: 'lead',
      cell: ({ consumer }) => rowLink(href('events', { consumer }), consumer ?? '', consumer ?? 'No consumer'),
    },
    {
      name: 'Need attention',
      style: 'count figure',
      cell: ({ consumer }) => link(failed.get(consumer)?.length ?? 0, href('events', { consumer })),
    },
    {
      name: 'Waiting',
      style: 'count figure',
      cell: ({ consumer, counts }) => link(counts.waiting ?? 0, href('events', { consumer, status: 'waiting' })),
    },
    recent('Succeeded', (handler) => handler.succeeded),
    recent('Failed runs', (handler) => handler.failed),
    recent('Duplicates', (handler) => handler.duplicates),
    { name: 'Last success', style: 'when named', cell: (handler) => timestamp(handler.last_success_at) ?? 'none reported' },
  ];
  return h('div', { id: 'handlers', class: 'card' }, table(columns, handlers));
}

/** @param {Handler[]} handlers */
function describeFreshness(handlers) {
  const newest = Math.max(0, ...handlers.map((handler) => Date.parse(handler.reported_at ?? '') || 0));
  const last = newest ? `the last did so at ${formatTime(new Date(newest))}` : 'none has done so yet';
  return `Successes, failed runs and skipped duplicates are those of the last hour. An instance with traffic reports them once a minute, and ${last}.`;
}

const UNSEEN = 'A message that never reached the service may still be in its subscription or its dead-letter topic.';

/** @type {View} */
export async function overview(context) {
  const { failures, totals } = await readOpen(context);
  const { handlers, findings } = totals;
  const sum = (/** @type {(handler: Handler) => number} */ read) => handlers.reduce((sum, own) => sum + read(own), 0);
  const [open, noun] = failures.length ? [failures.length, 'event'] : [findings.length, 'finding'];
  const title = open ? `${count(open, noun)} need${open === 1 ? 's' : ''} attention` : 'Nothing needs attention';
  const link = (/** @type {Status} */ status, /** @type {number} */ size) =>
    size > 0 && h('a', { href: href('events', { status }) }, statusBadge(status, `${number(size)} ${status}`));
  const summary = [
    ...STATUSES.map((status) => link(status, failures.filter((failure) => failure.event_status === status).length)),
    link('running', sum((handler) => handler.counts.running ?? 0)),
    link('waiting', sum((handler) => handler.counts.waiting ?? 0)),
    failures.length > 0 && findings.length > 0 && badge(count(findings.length, 'finding'), 'dead-lettered'),
  ];
  const content = [
    heading({ title, summary }),
    open === 0 && h('p', { id: 'unseen', class: 'soft' }, UNSEEN),
    failures.length > 0 && groupTable(failures, context.params),
    ...(findings.length ? findingTable(findings, context.params) : []),
    h('div', { class: 'toolbar' }, h('p', { class: 'soft small' }, describeCoverage()), scanForFailuresButton()),
    handlers.length > 0 && handlerTable(handlers, failures),
    h('p', { class: 'soft small' }, describeFreshness(handlers)),
    failures.length > 0 && h('div', { class: 'card' }, chart(failures, scaleOf(failures))),
  ];
  return { title, content };
}
