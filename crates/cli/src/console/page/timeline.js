// A key's attempts, oldest first, each with the steps that it recorded.

/** @import { Attempt, Child, EndedStep, Key, Letter, Step } from './types.ts' */
import { codeBlock, indent } from './body.js';
import { h, multiline } from './dom.js';
import { count, duration, formatTime, timestamp } from './format.js';
import { badge, mono } from './widgets.js';

/** @type {Record<string, string>} */
const TONES = {
  succeeded: 'good',
  failed: 'failing',
  panicked: 'failing',
  rejected: 'dead-lettered',
  incomplete: 'incomplete',
};

/** @type {Record<string, string>} */
const STEP_TONES = {
  finished: 'good',
  slept: 'good',
  signalled: 'good',
  failed: 'failing',
  unfinished: 'failing',
  unknown: 'lost',
};

/** @param {string | null} at */
const timeOf = (at) => Date.parse(at ?? '') || 0;

/** @param {string} tone @param {Child[]} title @param {string | null} at @param {Child[]} details */
function entry(tone, title, at, ...details) {
  return h('li', { class: tone }, h('div', { class: 'top' }, ...title, timestamp(at)), ...details);
}

/** @param {string} name @param {string} tone @param {string} result @param {string} [json] */
const stepLine = (name, tone, result, json) =>
  h('li', { class: tone }, mono(name), h('span', { class: 'soft' }, result), json && codeBlock(indent(json)));

/** @param {Step | EndedStep} step */
function recordedStep(step) {
  if ('end' in step) {
    const time = step.at ? ` · ${formatTime(new Date(step.at))}` : '';
    return stepLine(step.name, STEP_TONES[step.end] ?? '', step.detail + time);
  }
  const { name, finished, has_failed: hasFailed, json, sleep_until: until, is_signalled: isSignalled } = step;
  if (hasFailed) return stepLine(name, 'failing', 'failed permanently', json);
  if (isSignalled) return stepLine(name, 'good', 'got its signal', json);
  if (until) {
    const [isOpen, time] = [/^(waits|sleeps) /.test(step.wait ?? ''), formatTime(new Date(until))];
    const ended = step.wait?.startsWith('was due') ? `was due at ${time}` : `waited until ${time}`;
    return stepLine(name, isOpen ? 'busy' : 'good', isOpen ? `waits until ${time}` : ended);
  }
  return finished ? stepLine(name, 'good', 'finished', json) : stepLine(name, 'lost', 'began, and never runs again');
}

/** @param {string} error */
const errorBlock = (error) => h('p', { class: 'error mono' }, multiline(error.replaceAll('\r\n', '\n').replaceAll('\t', '  ')));

/** @param {Child[]} lines */
const stepList = (lines) => lines.some(Boolean) && h('ul', { class: 'steps' }, ...lines);

/** @param {Attempt} attempt @param {(Step | EndedStep)[]} steps */
function attemptEntry({ run, at, duration_ms: millis, outcome, step, after_step: after, error, trace_id: trace, replay }, steps) {
  const [tone, result] = [TONES[outcome] ?? 'stuck', outcome.replace('-', ' ')];
  const title = [
    h('h3', {}, `Attempt ${run}`),
    badge(result, tone),
    replay && badge('replay', 'busy'),
    millis !== null && h('span', { class: 'soft' }, duration(millis / 1000)),
    after && h('span', { class: 'soft' }, 'after the step ', mono(after)),
  ];
  return entry(
    tone,
    title,
    at,
    stepList([...steps.map(recordedStep), step && stepLine(step, tone, result)]),
    error && errorBlock(error),
    trace && h('p', { class: 'trace soft' }, 'Trace ', mono(trace)),
  );
}

/** @param {Key} key @param {Letter | null} request */
export function timeline(key, request) {
  const { attempts, steps, story, batches = [], status, receipt, written_at: written, due_at: due } = key;
  const pending = [...(story?.steps ?? steps)].filter((step) => !step.is_in_batch);
  // Steps are recorded in order, and name no attempt.
  const takeBefore = (/** @type {number} */ time) => {
    const end = pending.findIndex((step) => timeOf(step.at) >= time);
    return pending.splice(0, end < 0 ? pending.length : end);
  };
  const dropped = (attempts[0]?.run ?? 1) - 1;
  const entries = [];
  if (dropped > 0) {
    const title = h('h3', { class: 'soft' }, `${count(dropped, 'earlier attempt')}, not kept`);
    entries.push(entry('', [title], null, stepList(takeBefore(timeOf(attempts[0].at)).map(recordedStep))));
  }
  attempts.forEach((attempt, index) => {
    const [next, millis] = [attempts[index + 1], attempt.duration_ms];
    // A run that ends in a wait records no attempt. The time of a crash is its last heartbeat, not its start.
    const earlier = story && millis !== null && stepList(takeBefore(timeOf(attempt.at)).map(recordedStep));
    if (earlier) entries.push(entry('', [h('h3', { class: 'soft' }, `Before attempt ${attempt.run}`)], null, earlier));
    // The times are in whole milliseconds, and each may be rounded down.
    const isOver = next || (status === 'held' && millis !== null);
    const ownEnd = isOver ? timeOf(attempt.at) + (millis ?? 0) + 2 : Infinity;
    entries.push(attemptEntry(attempt, takeBefore(Math.min(ownEnd, next ? timeOf(next.at) : Infinity))));
  });
  const rest = stepList(pending.map(recordedStep));
  // A reset keeps the receipt, which later attempts may have overtaken.
  const wasFinished = key.is_freed && receipt?.progress === 'finished' && timeOf(receipt.at) >= timeOf(attempts.at(-1)?.at ?? null);
  const hasEnded = wasFinished || (status === 'done' && receipt?.progress !== 'rejected');
  if (status === 'held') entries.push(entry('busy', [h('h3', {}, due ? 'Waiting' : 'Running')], written, rest));
  else if (key.was_cancelled && (hasEnded || key.state === 'done')) entries.push(entry('', [h('h3', {}, 'Cancelled')], receipt?.at ?? written, rest));
  else if (hasEnded && attempts.at(-1)?.outcome !== 'succeeded')
    entries.push(entry('good', [h('h3', {}, 'Succeeded')], receipt?.at ?? written, rest));
  else if (rest) entries.push(entry('', [h('h3', {}, 'Recorded steps')], null, rest));
  for (const { lines } of batches) {
    const failures = lines.slice(1).map(errorBlock);
    entries.push(entry(failures.length ? 'failing' : 'good', [h('h3', {}, `Batch ${lines[0]}`)], null, ...failures));
  }
  if (story?.untold) entries.push(entry('', [h('h3', { class: 'soft' }, `${count(story.untold, 'more step')}, not kept`)], null));
  if (key.is_erased) entries.push(entry('', [h('h3', {}, 'Erased, with its attempts and steps')], written));
  if (key.is_freed) entries.push(entry('', [h('h3', {}, request?.discarded_at ? 'Discarded or reset' : 'Reset')], written));
  return entries.length
    ? h('ol', { class: 'timeline' }, ...entries)
    : h('p', { class: 'soft' }, 'No attempt is recorded.');
}
