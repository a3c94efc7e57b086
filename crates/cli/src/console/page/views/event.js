// One event: its timeline, its request, and what an operator can do with it.

/** @import { Context, EventPage, View } from '../types.ts' */
import { actionsOf } from '../actions.js';
import { readRows } from '../cli.js';
import { detailText, h, prose } from '../dom.js';
import { forgetScanned, groupHref, isListedAsFailure } from '../events.js';
import { findingPanel } from '../findings.js';
import { count, timestamp } from '../format.js';
import { requestPanels } from '../request.js';
import { href, hrefWith } from '../router.js';
import { eventBadge } from '../status.js';
import { table } from '../table.js';
import { timeline } from '../timeline.js';
import { command, emptyState, facts, heading, mono, panel } from '../widgets.js';
import { EVENT_COLUMNS } from './events.js';

/** @param {EventPage} event */
function details({ consumer, event_id: eventId, id, due_at: due, record, request }) {
  const redriven = request?.redriven;
  return facts([
    ['Consumer', consumer && h('a', { href: href('events', { consumer }) }, consumer)],
    ['Event', mono(eventId)],
    ['Request', mono(id)],
    ['Route', mono(request?.route)],
    ['Not stored', mono(request?.omitted?.join(', '))],
    ['Subscription', mono(request?.subscription ?? record?.receipt?.delivery)],
    ['Ordering key', mono(request?.ordering_key)],
    ['Deliveries', request?.attempts?.toString()],
    ['Size', request?.data_len !== undefined && count(request.data_len, 'byte')],
    ['Published', timestamp(request?.published_at)],
    ['Received', timestamp(request?.received_at)],
    ['Due', timestamp(due)],
    ['Signals', mono(record?.signals?.map(({ name }) => name).join(', '))],
    ['Dropped as late', mono(record?.late_signals?.map(({ name }) => name).join(', '))],
    ['Redriven', redriven && h('span', {}, timestamp(redriven.at), ` to ${redriven.topic}`)],
    ['Closed', timestamp(request?.discarded_at)],
  ]);
}

/**
 * A request is deleted once it is done, and its key then tells what has happened.
 * @param {Pick<Context, 'params' | 'signal'>} context
 */
async function readEvent({ params, signal }) {
  for (const target of [params.get('id'), params.get('key')]) {
    if (!target) continue;
    const args = ['show', '--request', ...(params.has('values') ? ['--values'] : []), '--', target];
    /** @type {EventPage[]} */
    const [event] = await readRows(args, { signal, warn: () => {} });
    if (event && !event.is_partial) return event;
  }
  return null;
}

/** @type {View} */
export async function eventView(context) {
  const { params } = context;
  const event = await readEvent(context);
  /** @type {[string, string][]} */
  const trail = [['Events', '#/events']];
  if (!event) {
    const name = params.get('key') ?? params.get('id') ?? '';
    const hint = params.has('key') ? 'It never ran, or its record has expired.' : 'A request is deleted once its event is done.';
    return { title: name, content: [heading({ trail, title: mono(name) }), emptyState('The store has nothing about this event', hint)] };
  }
  const { display, record, findings, other_events: others } = event;
  if (isListedAsFailure(event)) trail.push([event.pattern ?? '', groupHref(event)]);
  else forgetScanned(event);
  const top = heading({
    trail,
    title: mono(display),
    summary: [eventBadge(event), h('span', { class: 'detail' }, ...detailText(event.detail))],
    actions: actionsOf(event, (signal) => readEvent({ params, signal })),
  });
  const hasValues = params.has('values');
  const toggle = h(
    'a',
    { class: 'small', href: hrefWith({ values: hasValues ? null : '1' }) },
    hasValues ? 'Hide step values' : 'Show step values',
  );
  const story = h(
    'div',
    { class: 'stack' },
    findings.length > 0 && findingPanel(findings),
    record && panel('Timeline', timeline(record, event.request), record.steps.some((step) => step.finished) && toggle),
    ...(await requestPanels(event, params.has('raw'), context.signal)),
  );
  const show = ['show', ...(display.startsWith('-') ? ['--'] : []), (others.length && event.id) || display];
  const content = [
    top,
    event.note && h('p', { class: 'note' }, ...prose(`${event.note[0].toUpperCase()}${event.note.slice(1)}.`)),
    h('div', { class: 'columns' }, story, panel('Details', details(event), command(show))),
    others.length > 0 && h('h2', {}, 'Other events with this key'),
    others.length > 0 && h('div', { class: 'card' }, table(EVENT_COLUMNS, others)),
  ];
  return { title: display, content };
}
