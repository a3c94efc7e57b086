// The button that replays stored requests, or else shows the command that does.

/** @import { ReplayReport } from './types.ts' */
import { readOne } from './cli.js';
import { checkbox, confirm, inform } from './dialog.js';
import { fill, h } from './dom.js';
import { count, messageOf } from './format.js';
import { describeOmitted, isReplaying, startReplay } from './replay.js';
import { settings } from './settings.js';
import { button, command } from './widgets.js';

const DEFAULT_RATE = 10;

/** @param {string} id */
function dryRun(id) {
  const result = h('p', { class: 'note' }, 'Checking…');
  /** @type {Promise<ReplayReport | null>} */
  const report = readOne(['replay', '--dry-run', '--', id]);
  report.then(
    (report) => fill(result, `Dry run: ${report?.detail ?? 'it is already done'}`, report && describeOmitted(report)),
    (error) => fill(result, `The dry run failed: ${messageOf(error)}`),
  );
  return result;
}

/** @param {string[]} ids */
function ask(ids) {
  if (isReplaying()) return inform('A replay is in progress', h('p', {}, 'Wait for it to finish, or stop it.'));
  const rate = h('input', {
    name: 'rate',
    type: 'number',
    min: 0.1,
    max: 1000,
    step: 'any',
    value: DEFAULT_RATE,
    required: true,
  });
  confirm({
    title: `Replay ${count(ids.length, 'event')}?`,
    body: [
      h('p', {}, 'A replay runs under the original key and resumes after the finished steps. Deploy the fix first.'),
      ids.length === 1 ? dryRun(ids[0]) : h('label', {}, 'Replays per second, oldest first', rate),
      checkbox('fromStart', 'If a key has lost its history, run all of its steps again'),
    ],
    verb: 'Replay',
    style: 'primary',
    submit: (fields) => void startReplay(ids, Number(fields.rate ?? DEFAULT_RATE), fields.fromStart ? ['--from-start'] : []),
  });
}

/** @param {string[]} selection */
function showCommand(selection) {
  inform(
    'Replay from a terminal',
    h(
      'p',
      {},
      settings.operator && !settings.write
        ? "Only this console's writers can replay in it. "
        : 'This console replays only if it may write and has --url. ',
      'Run this with the base URL of your service:',
    ),
    command(['replay', '--url', 'SERVICE_URL', ...selection]),
    selection.includes('--all') &&
      h('p', { class: 'soft' }, 'The filters may also match other groups. Add --dry-run to check.'),
  );
}

/**
 * @param {string} name
 * @param {string[]} ids Of stored requests, in the order in which they run.
 * @param {string[]} [selection] Shorter arguments that select them in a terminal.
 */
export function replayButton(name, ids, selection = ids) {
  return button(`${name}…`, () => (settings.replay ? ask(ids) : showCommand(selection)), 'primary');
}

/** @param {string} id @param {string | null} signal What the event waits for. */
export function runNowButton(id, signal) {
  const effect = signal ? `Its wait for “${signal}” times out, as if no signal had come.` : 'Its wait ends, and its handler continues.';
  const submit = () => void startReplay([id], DEFAULT_RATE, ['--now']);
  const ask = () => confirm({ title: 'Run now?', body: [h('p', {}, effect)], verb: 'Run now', style: 'primary', submit });
  return button('Run now…', () => (settings.replay ? ask() : showCommand(['--now', id])), 'primary');
}
