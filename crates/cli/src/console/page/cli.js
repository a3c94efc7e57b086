// Runs subcommands of the CLI through `POST /run`.

/** @import { Context } from './types.ts' */
import { h } from './dom.js';
import { messageOf, number } from './format.js';
import { settings } from './settings.js';
import { load } from './storage.js';

const EXIT_ERROR = 2;
const BATCH_SIZE = 100;
const EMULATOR_NOTE = /^pushonce: .* is the emulator at .*\n/gm;

/** The ids of the commands that are running. */
const running = new Set();

/** @param {string} id */
function headersOf(id) {
  return {
    'content-type': 'application/json',
    'pushonce-token': load('token') ?? '',
    // After its session, IAP then returns 401 instead of a redirect to the login.
    'x-requested-with': 'XMLHttpRequest',
    'pushonce-run': id,
  };
}

/**
 * Cloud Run doesn't tell the console that a request was aborted, and a scan may be billed.
 * @param {string} id
 */
function stop(id) {
  if (running.delete(id)) fetch('/stop', { method: 'POST', headers: headersOf(id), keepalive: true }).catch(() => {});
}

addEventListener('pagehide', () => running.forEach(stop));

/** @param {string} path @param {string[]} args @param {string} id @param {AbortSignal} [signal] */
async function post(path, args, id, signal) {
  const response = await fetch(path, { method: 'POST', headers: headersOf(id), body: JSON.stringify(args), signal }).catch(
    (cause) => {
      signal?.throwIfAborted();
      const advice = settings.operator ? 'Reload the page.' : 'Is `pushonce console` still running?';
      throw new Error(`The console doesn't respond. ${advice}`, { cause });
    },
  );
  if (response.status === 401) throw new Error('Your session has ended. Reload the page to sign in.');
  if (!response.ok || !response.body) throw new Error(await response.text());
  return response.body;
}

/** @param {AbortSignal} signal */
export const readStoreName = async (signal) => new Response(await post('/store', [], '', signal)).text();

/**
 * With `onLine`, each line is handed over as it arrives and is not part of `output`.
 * @param {string[]} args
 * @param {{ signal?: AbortSignal, onLine?: (line: string) => void }} [options]
 * @returns {Promise<{ output: string, code: number, errors: string }>}
 */
export async function run(args, { signal, onLine } = {}) {
  const id = crypto.getRandomValues(new BigUint64Array(1))[0].toString();
  running.add(id);
  signal?.addEventListener('abort', () => stop(id));
  try {
    const body = await post('/run', args, id, signal);
    return await readOutput(body.pipeThrough(new TextDecoderStream()).getReader(), onLine);
  } finally {
    running.delete(id);
  }
}

/** @param {ReadableStreamDefaultReader<string>} reader @param {(line: string) => void} [onLine] */
async function readOutput(reader, onLine) {
  let output = '';
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    output += chunk.value;
    if (!onLine) continue;
    const lines = output.split('\n');
    output = lines.pop() ?? '';
    lines.forEach((line) => onLine(line));
  }
  const end = output.lastIndexOf('\0');
  if (end < 0) throw new Error('The console stopped before the command had finished.');
  const { code, errors } = JSON.parse(output.slice(end + 1));
  // A command that was killed has no exit code.
  return { output: output.slice(0, end), code: code ?? EXIT_ERROR, errors: errors.replace(EMULATOR_NOTE, '') };
}

/**
 * Runs a command that must not end with an error. A refusal is no error.
 * @type {typeof run}
 */
export async function runChecked(args, options) {
  const result = await run(args, options);
  if (result.code >= EXIT_ERROR) throw new Error(result.errors || 'The command failed without a message.');
  return result;
}

/**
 * The document that a command prints.
 * @template Document
 * @param {string[]} args
 * @param {AbortSignal} [signal]
 * @returns {Promise<Document | null>}
 */
export async function readOne(args, signal) {
  return JSON.parse((await runChecked(args, { signal })).output);
}

/**
 * The rows of a list. If it fails after some rows, they are returned with a warning.
 * @template Row
 * @param {string[]} args
 * @param {Pick<Context, 'signal' | 'warn'> & { onScanned?: (records: number) => void }} options
 * @returns {Promise<Row[]>}
 */
export async function readRows(args, { signal, warn, onScanned }) {
  /** @type {Row[]} */
  const rows = [];
  const onLine = (/** @type {string} */ line) => {
    const row = JSON.parse(line);
    if ('scanned' in row) onScanned?.(row.scanned);
    else rows.push(row);
  };
  const { code, errors } = await run(args, { signal, onLine });
  if (code >= EXIT_ERROR && !rows.length) throw new Error(errors || 'The command failed without a message.');
  if (errors) warn(errors);
  return rows;
}

/**
 * Runs a command that changes one thing, and throws if it is refused.
 * @param {string[]} args
 */
export async function change(args) {
  const { output, code, errors } = await runChecked(args);
  if (code === 0) return;
  // An erasure reports each subscription's run of its message.
  const reports = output.split(/^(?=\{)/m).map((text) => (text && JSON.parse(text)) || {});
  if (reports.length > 1) throw new Error(reports.map(({ display, detail }) => `${display}: ${detail}`).join('\n'));
  const [{ error, outcome, detail }] = reports;
  if (outcome === 'changed') throw new Error(detail);
  throw new Error(`Nothing was changed: ${detail ?? error ?? (errors || 'it has changed in the meantime')}`);
}

/**
 * Changes many targets in batches, because a command line is limited in size. `signal` stops it between two batches.
 * It returns a notice of how many changes were made, and why if they are fewer than `expected`.
 * @param {'discard' | 'dismiss'} name @param {string[]} targets @param {number} expected @param {AbortSignal} signal
 * @param {(text: string) => void} showProgress
 */
export async function changeAll(name, targets, expected, signal, showProgress) {
  let [changed, why] = [0, 'The others had changed meanwhile.'];
  const onLine = (/** @type {string} */ line) => (changed += Number(JSON.parse(line).outcome === 'changed'));
  try {
    for (let sent = 0; sent < targets.length; sent += BATCH_SIZE) {
      if (signal.aborted) throw new Error('Closing the dialog has stopped it.');
      showProgress(`${number(changed)} of ${number(expected)} ${name}ed…`);
      await runChecked([name, '--', ...targets.slice(sent, sent + BATCH_SIZE)], { onLine });
    }
  } catch (error) {
    why = messageOf(error);
  }
  if (changed < expected) return `Only ${number(changed)} of ${number(expected)} were ${name}ed. ${why}`;
  return h('p', { class: 'note', role: 'status' }, `${number(changed)} ${name}ed.`);
}
