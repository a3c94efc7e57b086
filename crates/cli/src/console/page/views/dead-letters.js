// Dead letters: their list, and one dead letter with its data.

/** @import { Column, Letter, View } from '../types.ts' */
import { readOne, runChecked } from '../cli.js';
import { changeButton, checkbox } from '../dialog.js';
import { h, multiline } from '../dom.js';
import { forgetScanned } from '../failures.js';
import { ago, count, number, timestamp } from '../format.js';
import { listing, stateTabs } from '../listing.js';
import { replayButton } from '../replay-dialog.js';
import { href, keyHref } from '../router.js';
import { rowLink } from '../table.js';
import { badge, clipped, command, emptyState, facts, heading, mono, panel } from '../widgets.js';

const STATES = ['kept', 'redriven', 'discarded'];
const MAX_DATA_CHARS = 100_000;
/** @type {Record<string, string>} */
const SOURCES = {
  attempts: 'Pub/Sub used up its delivery attempts',
  handler: 'The handler rejected it',
  failures: "It reached the route's maximum of failed runs",
  duplicate: 'It was acked because another event with its key was rejected',
  unfinished: "A kept request that hasn't succeeded yet",
};

/** @type {{ id: string, text: string } | undefined} The data never changes, so a refresh doesn't read it again. */
let lastData;

/** @param {Letter} letter */
const reasonOf = ({ reason, source }) => reason ?? SOURCES[source] ?? source;

/** @param {Letter} letter */
const named = ({ id, consumer, key }) => ({ consumer: consumer ?? null, key: key ?? null, display: id });

/** @type {Column<Letter>[]} */
const COLUMNS = [
  { name: 'Dead letter', style: 'lead narrow', cell: ({ id }) => rowLink(href('dead-letter', { id }), id, id) },
  { name: 'Reason', style: 'wide soft', cell: (letter) => clipped(reasonOf(letter)) },
  { name: 'Handler', style: 'step', cell: (letter) => clipped(letter.consumer) },
  { name: 'Received', style: 'when', cell: (letter) => ago(letter.received_at) },
];

/** @type {View} */
export async function lettersView(context) {
  const state = STATES.find((state) => state === context.params.get('state')) ?? STATES[0];
  const args = ['dead-letters', 'list', `--state=${state}`];
  const list = await listing(context, { args, columns: COLUMNS, empty: `No ${state} dead letters` });
  const top = heading({ title: 'Dead letters', summary: ['Stored messages and requests, in storage order'] });
  return { title: 'Dead letters', content: [top, stateTabs(STATES, state), list] };
}

/** @param {Letter} letter */
function actions(letter) {
  const { id, state, whole, route } = letter;
  if (state !== 'kept') return [];
  const onDone = () => forgetScanned(named(letter));
  const discard = changeButton({
    verb: 'Discard',
    warning: "The data will be deleted, and the message can't be replayed or redriven any more.",
    args: () => ['dead-letters', 'discard', '--', id],
    onDone,
  });
  const redrive = changeButton({
    verb: 'Redrive',
    warning: 'The message will be published to this topic, once.',
    inputs: () => [
      h(
        'label',
        {},
        'Topic',
        h('input', { name: 'topic', required: true, placeholder: 'projects/PROJECT/topics/TOPIC' }),
      ),
      checkbox('fromStart', 'If its key has no record any more, run all of its steps again'),
    ],
    args: ({ topic, fromStart }) => [
      'dead-letters',
      'redrive',
      `--topic=${topic}`,
      ...(fromStart ? ['--from-start'] : []),
      '--',
      id,
    ],
    onDone,
  });
  return [discard, whole && (!route || letter.subscription) && redrive, route && replayButton('Replay', [id])];
}

/** @param {Letter} letter @param {AbortSignal} signal */
async function data({ id, whole }, signal) {
  if (!whole) return [h('p', { class: 'soft' }, "The data isn't kept: it was too large, or it has been deleted.")];
  const show = ['dead-letters', 'show', id, '--data'];
  if (lastData?.id !== id) lastData = { id, text: (await runChecked([...show, '-'], { signal })).output };
  const { text } = lastData;
  const rest = [
    h('p', { class: 'soft' }, `These are the first ${number(MAX_DATA_CHARS)} characters. To save all:`),
    command([...show, 'FILE']),
  ];
  return [
    h('pre', { tabindex: 0 }, multiline(text.slice(0, MAX_DATA_CHARS))),
    ...(text.length > MAX_DATA_CHARS ? rest : []),
  ];
}

/** @param {Letter} letter */
function details(letter) {
  const { redriven, key } = letter;
  return facts([
    ['Handler', letter.consumer],
    ['Key', key && h('a', { class: 'mono', href: keyHref(named(letter)) }, key)],
    ['Route', mono(letter.route)],
    ['Not stored', mono(letter.omitted?.join(', '))],
    ['Message', mono(letter.source_message_id)],
    ['Subscription', mono(letter.subscription)],
    ['Ordering key', mono(letter.ordering_key)],
    ['Attempts', letter.attempts?.toString()],
    ['Size', letter.data_len !== undefined && count(letter.data_len, 'byte')],
    ['Published', timestamp(letter.published_at)],
    ['Received', timestamp(letter.received_at)],
    [
      'Redriven',
      redriven && h('span', {}, timestamp(redriven.at), ` to ${redriven.topic} as message ${redriven.message_id}`),
    ],
    ['Discarded', timestamp(letter.discarded_at)],
  ]);
}

/** @type {View} */
export async function letterView({ params, signal }) {
  const id = params.get('id') ?? '';
  /** @type {Letter | null} */
  const letter = await readOne(['dead-letters', 'show', '--', id], signal);
  const top = heading({
    trail: [['Dead letters', '#/dead-letters']],
    title: mono(id),
    summary: letter
      ? [badge(letter.state, letter.state === 'kept' ? 'dead-lettered' : ''), reasonOf(letter)]
      : undefined,
    actions: letter ? actions(letter) : [],
  });
  if (!letter) {
    return {
      title: id,
      content: [top, emptyState('The store has no such dead letter', 'It is deleted once its key has succeeded.')],
    };
  }
  const attributes = Object.entries(letter.attributes ?? {});
  const message = h(
    'div',
    { class: 'stack' },
    panel('Data', ...(await data(letter, signal))),
    attributes.length > 0 && panel('Attributes', facts(attributes.map(([name, value]) => [name, mono(value || '""')]))),
  );
  const record = panel('Details', details(letter), command(['dead-letters', 'show', letter.id]));
  return { title: id, content: [top, h('div', { class: 'columns' }, message, record)] };
}
