// Runs a replay in batches, and shows its progress above whichever view is open.

/** @import { ReplayReport } from './types.ts' */
import { runChecked } from './cli.js';
import { byId, detailText, fill, h, prose } from './dom.js';
import { forgetScanned } from './events.js';
import { count, messageOf, number } from './format.js';
import { eventHref, reload } from './router.js';
import { alertBox, badge, button, clipped } from './widgets.js';

// A batch is one request to the console, which a platform limits in time.
const BATCH_SECONDS = 2;
const MAX_BATCH_SIZE = 500;
const MAX_LISTED_PROBLEMS = 50;
const TONES = { succeeded: 'good', 'already-done': 'good', waiting: 'busy', 'would-replay': '', failed: 'failing', refused: 'stuck' };

let isRunning = false;

export const isReplaying = () => isRunning;

addEventListener('beforeunload', (event) => {
  if (isRunning) event.preventDefault();
});

class Progress {
  /** @type {Map<ReplayReport['outcome'], number>} */
  #outcomes = new Map();
  #finished = 0;
  /** @type {Set<string>} */
  #omitted = new Set();
  #lacks = h('p', { class: 'soft' });
  #title = h('h2', { role: 'status' });
  #counts = h('p', { class: 'summary' });
  #problems = h('ul', { class: 'problems' });
  #actions = h('div', { class: 'actions' });
  #bar;
  stop = new AbortController();

  /** @param {number} total @param {number} leftOut */
  constructor(total, leftOut) {
    this.#bar = h('progress', { max: total, value: 0, 'aria-label': 'Replay' });
    const stop = button('Stop', () => this.stop.abort());
    const note = leftOut > 0 && h('p', { class: 'note' }, `Left out: ${count(leftOut, 'event')} that had changed meanwhile.`);
    fill(this.#title, `Replaying ${count(total, 'event')}`);
    const top = h('div', { class: 'top' }, this.#title, this.#counts, fill(this.#actions, stop));
    fill(byId('replay'), top, this.#bar, note, this.#lacks, this.#problems).hidden = false;
    scrollTo(0, 0);
  }

  /** @param {ReplayReport} report */
  add(report) {
    const { outcome, display, detail } = report;
    this.#outcomes.set(outcome, (this.#outcomes.get(outcome) ?? 0) + 1);
    this.#bar.value = this.#finished += 1;
    const badges = [...this.#outcomes].map(([name, size]) =>
      badge(`${number(size)} ${name.replace('-', ' ')}`, TONES[name]),
    );
    fill(this.#counts, `${number(this.#finished)} of ${number(this.#bar.max)}`, ...badges);
    for (const name of report.omitted) this.#omitted.add(name);
    if (this.#omitted.size) fill(this.#lacks, `Replayed without what was not stored: ${[...this.#omitted].join(', ')}`);
    if (TONES[outcome] === 'good') return forgetScanned(report);
    if (this.#problems.childElementCount >= MAX_LISTED_PROBLEMS) return;
    this.#problems.append(
      h('li', {}, h('a', { href: eventHref(report) }, clipped(display, 'mono')), h('span', {}, ...(outcome === 'failed' ? detailText : prose)(detail ?? outcome))),
    );
  }

  /** @param {string} [error] */
  finish(error) {
    fill(this.#title, error ? 'Replay stopped' : 'Replay finished');
    // With --prefer-newest, one report stands for all events of its key.
    if (!error) {
      this.#bar.value = this.#bar.max;
      this.#counts.firstChild?.replaceWith(`${number(this.#bar.max)} of ${number(this.#bar.max)}`);
    }
    fill(
      this.#actions,
      button('Dismiss', () => (fill(byId('replay')).hidden = true)),
    );
    if (error) this.#bar.after(alertBox(error));
  }
}

/** @param {string[]} ids @param {number} rate @param {string[]} flags */
export async function startReplay(ids, rate, flags, leftOut = 0) {
  const progress = new Progress(ids.length, leftOut);
  const { signal } = progress.stop;
  const stopped = new Promise((resolve) => signal.addEventListener('abort', resolve));
  const batchSize = Math.min(MAX_BATCH_SIZE, Math.ceil(rate * BATCH_SECONDS));
  const args = ['replay', `--rate=${rate}`, ...flags, '--'];
  const onLine = (/** @type {string} */ line) => progress.add(JSON.parse(line));
  isRunning = true;
  try {
    for (let sent = 0; sent < ids.length; sent += batchSize) {
      // A command sends its first request at once, so the rate between batches is kept here.
      if (sent) await Promise.race([stopped, new Promise((resolve) => setTimeout(resolve, 1000 / rate))]);
      await runChecked([...args, ...ids.slice(sent, sent + batchSize)], { signal, onLine });
    }
    progress.finish();
  } catch (error) {
    progress.finish(signal.aborted ? 'A request that was already sent may still run.' : messageOf(error));
  }
  isRunning = false;
  reload();
}
