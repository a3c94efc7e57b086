// The button that replays stored requests, or else shows the command that does.

/** @import { Fields, Guard } from './dialog.js' */
/** @import { EventRow } from './types.ts' */
import { checkbox, confirm, inform } from './dialog.js';
import { h, prose } from './dom.js';
import { readUnchangedIds } from './events.js';
import { count } from './format.js';
import { isReplaying, startReplay } from './replay.js';
import { settings } from './settings.js';
import { button, command } from './widgets.js';

const DEFAULT_RATE = 10;

const informOfReplay = () => inform('A replay is in progress', h('p', {}, 'Wait for it to finish, or stop it.'));

/** @param {EventRow[]} rows @param {string[]} ids */
function ask(rows, ids) {
  if (isReplaying()) return informOfReplay();
  const rate = h('input', {
    name: 'rate',
    type: 'number',
    min: 0.1,
    max: 1000,
    step: 'any',
    value: DEFAULT_RATE,
    required: true,
  });
  const flagsOf = (/** @type {Fields} */ { fromStart, newest }) =>
    [ids.length > 1 ? '--bulk' : '', fromStart && '--from-start', newest && '--prefer-newest'].filter(Boolean);
  confirm({
    title: `Replay ${count(ids.length, 'event')}?`,
    body: [
      h('p', {}, 'A replay runs under the original key and resumes after the finished steps. Deploy the fix first.'),
      ids.length > 1 && h('label', {}, 'Replays per second, oldest first', rate),
      checkbox('fromStart', 'If a key has lost its history, run all of its steps again'),
      ids.length > 1 && checkbox('newest', 'If a key has events with different data, run only the newest'),
    ],
    verb: 'Replay',
    style: 'primary',
    command: (fields) => ['replay', ...flagsOf(fields), '--', ...ids],
    async submit(fields, signal) {
      const unchanged = await readUnchangedIds(rows, signal);
      void startReplay(unchanged, Number(fields.rate ?? DEFAULT_RATE), flagsOf(fields), ids.length - unchanged.length);
    },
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
 * @param {EventRow[]} rows With stored requests, in the order in which they run.
 * @param {string[]} [selection] Shorter arguments that select them in a terminal.
 */
export function replayButton(name, rows, selection) {
  const ids = rows.flatMap(({ id }) => id ?? []);
  return button(`${name}…`, () => (settings.replay ? ask(rows, ids) : showCommand(selection ?? ids)), 'primary');
}

/** @param {string} verb @param {string} id @param {string[]} flags @param {string} effect @param {Guard} guard @param {string} [style] */
export function replayOneButton(verb, id, flags, effect, guard, style) {
  const ask = () =>
    confirm({
      title: `${verb}?`,
      body: [h('p', {}, ...prose(effect))],
      verb,
      style: 'primary',
      command: () => ['replay', ...flags, '--', id],
      submit: (_, signal) => guard(signal).then(() => void startReplay([id], DEFAULT_RATE, flags)),
    });
  return button(`${verb}…`, () => (settings.replay ? (isReplaying() ? informOfReplay() : ask()) : showCommand([...flags, id])), style);
}
