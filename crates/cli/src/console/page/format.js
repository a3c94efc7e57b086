// Formats numbers, durations and times.

import { h } from './dom.js';

const NUMBER = new Intl.NumberFormat('en-US');
/** @type {[number, string][]} */
const UNITS = [
  [86400, 'd'],
  [3600, 'h'],
  [60, 'min'],
];

/** @param {number} value */
export const number = (value) => NUMBER.format(value);

/** @param {number} value @param {string} noun */
export const count = (value, noun) => `${number(value)} ${noun}${value === 1 ? '' : 's'}`;

/**
 * The one format of a time, which is the CLI's.
 * @param {Date} date
 */
export const formatTime = (date) => `${date.toISOString().slice(0, 19).replace('T', ' ')} UTC`;

/** @param {number} seconds */
export function duration(seconds) {
  if (seconds < 1) return `${Math.round(seconds * 1000)} ms`;
  const [size, unit] = UNITS.find(([size]) => seconds >= 2 * size) ?? [1, 's'];
  return `${Math.round(seconds / size)} ${unit}`;
}

/** @param {string | null | undefined} at */
export const timestamp = (at) => (at ? h('time', { datetime: at }, formatTime(new Date(at))) : null);

/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error)).trim();
