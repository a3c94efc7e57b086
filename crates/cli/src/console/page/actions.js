// The buttons that fit an event's status.

/** @import { Child, EventPage } from './types.ts' */
import { readOne, runChecked } from './cli.js';
import { changeButton, checkbox, confirm } from './dialog.js';
import { fill, h } from './dom.js';
import { forgetScanned } from './events.js';
import { messageOf } from './format.js';
import { replayButton, runNowButton } from './replay-dialog.js';
import { startReplay } from './replay.js';
import { keyArgument, reload } from './router.js';
import { settings } from './settings.js';
import { button } from './widgets.js';

/** @param {string[]} args */
function dryRun([name, ...rest]) {
  const result = h('p', { class: 'note' }, 'Checking…');
  /** @type {Promise<{ detail: string } | null>} */
  const report = readOne([name, '--dry-run', ...rest]);
  report.then(
    (report) => fill(result, `Dry run: ${report?.detail}`),
    (error) => fill(result, `The dry run failed: ${messageOf(error)}`),
  );
  return result;
}

/**
 * @param {EventPage} event @param {string} verb @param {string} warning @param {string[]} args
 */
function action(event, verb, warning, args) {
  return changeButton({ verb, warning, inputs: () => [dryRun(args)], args: () => args, onDone: () => forgetScanned(event) });
}

/** @param {EventPage} event */
function resetButton(event) {
  const isRunning = event.event_status === 'running';
  const args = ['reset', ...(isRunning ? ['--force'] : [])];
  return changeButton({
    verb: 'Reset key',
    warning: isRunning
      ? 'A run holds this key. If you free it, the work may run twice at the same time.'
      : 'Its next delivery will run, even if the work was done.',
    inputs: () => [
      dryRun([...args, '--', keyArgument(event)]),
      Boolean(event.record?.steps.length) && checkbox('drops', 'Repeat the finished steps too (--drop-steps)'),
    ],
    args: ({ drops }) => [...args, ...(drops ? ['--drop-steps'] : []), '--', keyArgument(event)],
    onDone: () => forgetScanned(event),
  });
}

/** @param {EventPage} event @param {string} id */
function redriveButton(event, id) {
  const topic = () => h('input', { name: 'topic', required: true, placeholder: 'projects/PROJECT/topics/TOPIC' });
  return changeButton({
    verb: 'Redrive',
    warning: 'The message will be published to this topic, once.',
    inputs: () => [
      h('label', {}, 'Topic', topic()),
      checkbox('fromStart', 'If its key has no record any more, run all of its steps again'),
    ],
    args: ({ topic, fromStart }) => ['redrive', `--topic=${topic}`, ...(fromStart ? ['--from-start'] : []), '--', id],
    onDone: () => forgetScanned(event),
  });
}

/** @param {EventPage} event */
function signalButton(event) {
  const submit = async (/** @type {Record<string, FormDataEntryValue>} */ { name, value }) => {
    const { output } = await runChecked(['signal', '--', keyArgument(event), String(name), String(value) || 'null']);
    const { result } = JSON.parse(output);
    if (result === 'late') throw new Error('The signal is late: its wait has ended.');
    if (result === 'already-sent') throw new Error('It has this signal already, and the first value counts.');
    if (result !== 'delayed') return reload();
    // This console can't reach the timer, but a replay finds the signal too.
    if (settings.replay && event.id) return void startReplay([event.id], 1, []);
    reload('The signal is stored, and the handler gets it at its deadline or with a replay.');
  };
  const body = () => [
    h('label', {}, 'Name', h('input', { name: 'name', required: true, value: event.signal ?? '' })),
    h('label', {}, 'Value, as JSON', h('input', { name: 'value', placeholder: 'null' })),
  ];
  const ask = () => confirm({ title: 'Send a signal?', body: body(), verb: 'Send', style: 'primary', submit });
  return settings.write && button('Signal…', ask);
}

/**
 * The most likely one comes last.
 * @param {EventPage} event
 * @returns {Child[]}
 */
export function actionsOf(event) {
  const { event_status: status, record, request } = event;
  const [id, hasKey] = [event.is_stored ? event.id : null, event.key !== null];
  const key = ['--', keyArgument(event)];
  const cancel = hasKey && action(event, 'Cancel event', 'The rest of its work will never run.', ['cancel', ...key]);
  const discard = id && action(event, 'Discard', "It can't be replayed or redriven afterwards.", ['discard', '--', id]);
  const erase = hasKey && action(event, 'Erase key', 'This reads every record of the store.', ['erase', ...key]);
  const reset = record?.state === 'done' && resetButton(event);
  const redrive = id && request?.whole && (!request.route || request.subscription) && redriveButton(event, id);
  const replay = id && event.can_replay && replayButton('Replay', [id]);
  switch (status) {
    case 'waiting':
      return [cancel, hasKey && signalButton(event), id && runNowButton(id, event.signal)];
    case 'running':
      return [record && resetButton(event), cancel];
    case 'failing':
    case 'stuck':
      return [erase, cancel || discard, replay];
    case 'dead-lettered':
    case 'incomplete':
      return [erase, discard || reset, redrive, replay];
    default:
      return [erase, discard, reset];
  }
}
