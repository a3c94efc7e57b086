// The body, attributes, query and headers of a stored request.

/** @import { EventPage, Letter } from './types.ts' */
import { codeBlock, indent, pairList } from './body.js';
import { runChecked } from './cli.js';
import { h } from './dom.js';
import { number } from './format.js';
import { hrefWith } from './router.js';
import { command, panel } from './widgets.js';

const MAX_DATA_CHARS = 100_000;

/** @type {Record<string, string>} */
const WHY_MISSING = {
  done: 'The event is done, so its payload is not kept.',
  cancelled: 'The event is cancelled, so its payload is not kept.',
  discarded: 'Its payload is not kept after a success, a discard or a redrive.',
  stale: 'A newer event has replaced this one, so its payload is not kept.',
  running: 'Its payload is not stored. By default that happens only when an event fails or waits.',
};
const NOT_STORED = "Its payload is not stored: its route keeps none, it was too large, or its run didn't end.";

/** @type {{ id: string, text: string } | undefined} The data never changes, so a refresh doesn't read it again. */
let lastData;

/** @param {Letter} letter @param {boolean} isRaw @param {AbortSignal} signal */
async function body({ id, headers = [] }, isRaw, signal) {
  const show = ['show', id, '--data'];
  if (lastData?.id !== id) lastData = { id, text: (await runChecked([...show, '-'], { signal })).output };
  const { text } = lastData;
  const formatted = indent(text);
  const isForm =
    /^[^\s{[]*$/.test(text) &&
    text.length <= MAX_DATA_CHARS &&
    headers.some(([name, value]) => name === 'content-type' && value.includes('x-www-form-urlencoded'));
  const shown = isRaw ? text : formatted;
  const isCut = shown.length > MAX_DATA_CHARS;
  return [
    isForm && !isRaw ? pairList(new URLSearchParams(text)) : codeBlock(shown.slice(0, MAX_DATA_CHARS)),
    (isForm || formatted !== text) &&
      h('a', { class: 'small', href: hrefWith({ raw: isRaw ? null : '1' }) }, isRaw ? 'Show formatted' : 'Show raw'),
    isCut && h('p', { class: 'soft' }, `These are the first ${number(MAX_DATA_CHARS)} characters. To save all:`),
    isCut && command([...show, 'FILE']),
  ];
}

/** @param {EventPage} event @param {boolean} isRaw @param {AbortSignal} signal */
export async function requestPanels({ event_status: status, request: letter }, isRaw, signal) {
  const { headers = [], query } = letter ?? {};
  const missing = h('p', { class: 'soft' }, WHY_MISSING[status ?? ''] ?? NOT_STORED);
  // The attributes of a webhook are its headers.
  const isHeader = (/** @type {[string, string]} */ [name, value]) =>
    headers.some((header) => header[0] === name && header[1] === value);
  const attributes = Object.entries(letter?.attributes ?? {}).filter((attribute) => !isHeader(attribute));
  return [
    panel('Body', ...(letter?.whole ? await body(letter, isRaw, signal) : [missing])),
    attributes.length > 0 && panel('Attributes', pairList(attributes)),
    query && panel('Query', pairList(new URLSearchParams(query))),
    headers.length > 0 && panel('Headers', pairList(headers)),
  ];
}
