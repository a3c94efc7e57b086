// Draws when failures began, as bars that are stacked by status.

/** @import { EventRow } from './types.ts' */
import { h } from './dom.js';
import { firstSince } from './events.js';
import { count, duration, formatTime, number } from './format.js';
import { STATUSES } from './status.js';

/** @typedef {{ start: number, step: number, bars: number }} Scale In milliseconds. */

const MINUTE = 60_000;
const DAY = 1440 * MINUTE;
const STEPS = [1, 2, 5, 10, 15, 30, 60, 120, 180, 360, 720, 1440].map((minutes) => minutes * MINUTE);
const [MIN_BARS, MAX_BARS] = [30, 72];

/**
 * From the first failure until now.
 * @param {EventRow[]} failures
 * @returns {Scale}
 */
export function scaleOf(failures) {
  const now = Date.now();
  const span = Math.max(0, now - (Date.parse(firstSince(failures) ?? '') || now));
  const step = STEPS.find((step) => span / step < MAX_BARS) ?? Math.ceil(span / MAX_BARS / DAY) * DAY;
  const end = now - (now % step) + step;
  const bars = Math.max(MIN_BARS, Math.ceil((end - (now - span)) / step));
  return { start: end - bars * step, step, bars };
}

/** @param {EventRow[]} failures @param {Scale} scale */
function drawBars(failures, { start, step, bars }) {
  /** @type {EventRow[][]} */
  const buckets = Array.from({ length: bars }, () => []);
  for (const failure of failures) {
    // The service's clock may be ahead of the browser's.
    if (failure.since)
      buckets[Math.min(bars - 1, Math.floor((Date.parse(failure.since) - start) / step))]?.push(failure);
  }
  const peak = Math.max(1, ...buckets.map((bucket) => bucket.length));
  const columns = buckets.map((bucket, index) => {
    const [statuses, date] = [Map.groupBy(bucket, (failure) => failure.event_status), new Date(start + index * step)];
    const parts = STATUSES.flatMap((status) => {
      const size = statuses.get(status)?.length;
      if (!size) return [];
      const part = h('i', { class: status });
      part.style.height = `${(100 * size) / peak}%`;
      return [part];
    });
    return h('span', { title: `${formatTime(date)}: ${count(bucket.length, 'failure')}` }, ...parts);
  });
  return { element: h('div', { class: 'bars' }, ...columns), peak };
}

/** @param {Scale} scale */
function drawAxis({ start, step, bars }) {
  const label = (/** @type {number} */ time) => h('span', {}, formatTime(new Date(time)));
  return h('div', { class: 'axis' }, label(start), label(start + bars * step));
}

/** @param {EventRow[]} failures @param {Scale} scale */
export function chart(failures, scale) {
  const { element, peak } = drawBars(failures, scale);
  const unit = `per ${duration(scale.step / 1000).replace('60 s', 'minute')}`;
  const start = new Date(scale.start);
  const summary = `${count(failures.length, 'failure')} since ${formatTime(start)}; at most ${peak} ${unit}`;
  return h(
    'figure',
    { class: 'chart' },
    h('figcaption', {}, h('h2', {}, 'When the open failures began'), h('span', { class: 'soft' }, unit)),
    h(
      'div',
      { class: 'plot', role: 'img', 'aria-label': summary },
      h('span', { class: 'peak' }, number(peak)),
      element,
      drawAxis(scale),
    ),
  );
}
