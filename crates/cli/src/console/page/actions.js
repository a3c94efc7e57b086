// The buttons of an event. `pushonce show` says which actions it allows, and what each will do.

/** @import { Fields, Guard } from './dialog.js' */
/** @import { Child, EventPage, Offer } from './types.ts' */
import { change, runChecked } from './cli.js';
import { checkbox, confirm } from './dialog.js';
import { h, prose } from './dom.js';
import { forgetScanned, stateOf } from './events.js';
import { replayOneButton } from './replay-dialog.js';
import { startReplay } from './replay.js';
import { keyArgument, reload } from './router.js';
import { settings } from './settings.js';
import { escapeUnseen } from './text.js';
import { button, mono } from './widgets.js';

/** @param {Offer} offer */
const describe = ({ summary }) => `This ${summary}.`;

/** @param {EventPage} event @param {Offer} offer @param {Guard} guard */
function commandButton(event, offer, guard) {
  const [[name], verb] = [offer.arguments, offer.label];
  const command = (/** @type {Fields} */ { topic, drops, fromStart }) => [
    ...offer.arguments,
    ...[topic && `--topic=${topic}`, drops && '--drop-steps', fromStart && '--from-start'].filter(Boolean),
    '--',
    ['discard', 'redrive'].includes(name) ? (event.id ?? '') : keyArgument(event),
  ];
  const body = () => [
    h('p', {}, ...prose(describe(offer))),
    verb === 'Reset key' && Boolean(event.record?.steps.length) && checkbox('drops', 'Repeat the finished steps too (--drop-steps)'),
    name === 'redrive' && h('label', {}, 'Topic', h('input', { name: 'topic', required: true, placeholder: 'projects/PROJECT/topics/TOPIC' })),
    name === 'redrive' && checkbox('fromStart', 'Even if it may repeat work (--from-start)'),
  ];
  const submit = async (/** @type {Fields} */ fields, /** @type {AbortSignal} */ signal) => {
    await guard(signal);
    await change(command(fields));
    forgetScanned(event);
    reload();
  };
  return settings.write && button(`${verb}…`, () => confirm({ title: `${verb}?`, body: body(), verb, style: 'danger', command, submit }));
}

/** @param {EventPage} event @param {Offer} offer @param {Guard} guard @param {string | undefined} style */
function signalButton(event, offer, guard, style) {
  const name = escapeUnseen(event.signal ?? '');
  const submit = async (/** @type {Fields} */ { value }, /** @type {AbortSignal} */ signal) => {
    try {
      JSON.parse(String(value));
    } catch {
      throw new Error('The value is not JSON. A string needs double quotes, as in "yes".');
    }
    await guard(signal);
    const { output } = await runChecked(['signal', '--force', '--', keyArgument(event), name, String(value)]);
    const { result } = JSON.parse(output);
    if (result === 'late') throw new Error('The signal is late: its wait has ended.');
    if (result === 'already-sent') throw new Error('It has this signal already, and the first value counts.');
    if (result !== 'delayed') return reload(h('p', { class: 'note', role: 'status' }, 'Sent the signal ', mono(name), '.'));
    // This console can't reach the timer, but a replay finds the signal too.
    if (settings.replay && event.id) return void startReplay([event.id], 1, []);
    reload('The signal is stored, and the handler gets it at its deadline or with a replay.');
  };
  const body = () => [
    h('p', {}, 'The handler waits for ', mono(name), '.'),
    h('label', {}, 'Value', h('input', { name: 'value', required: true })),
    h('p', { class: 'note' }, ...prose(offer.consequence)),
  ];
  const ask = () => confirm({ title: 'Send a signal?', body: body(), verb: 'Send', style: 'primary', submit });
  return settings.write && button(`${offer.label}…`, ask, style);
}

/**
 * The most likely one comes last.
 * @param {EventPage} event
 * @param {(signal: AbortSignal) => Promise<EventPage | null>} readAgain
 * @returns {Child[]}
 */
export function actionsOf(event, readAgain) {
  const buttons = event.actions.map((offer, index) => {
    const [[name, ...flags], style] = [offer.arguments, index === 0 && offer.is_suggested ? 'primary' : undefined];
    const described = (/** @type {EventPage} */ page) =>
      JSON.stringify([
        stateOf(page),
        page.other_events.map(({ id }) => id).sort(),
        page.actions.some(({ label, summary }) => label === offer.label && summary === offer.summary),
      ]);
    /** @type {Guard} */
    const guard = async (signal) => {
      const now = await readAgain(signal);
      if (!now || described(now) !== described(event)) throw new Error('Nothing was done, because the event has changed. Go back and check it.');
    };
    if (name === 'signal') return signalButton(event, offer, guard, style);
    if (name === 'replay') return replayOneButton(offer.label, event.id ?? '', flags, `${describe(offer)} ${offer.consequence}`, guard, style);
    return commandButton(event, offer, guard);
  });
  return buttons.reverse();
}
