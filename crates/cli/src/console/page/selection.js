// The selected failures, and what an operator can do with them.

/** @import { Column, EventRow } from './types.ts' */
import { changeAll } from './cli.js';
import { confirm } from './dialog.js';
import { h } from './dom.js';
import { readUnchangedIds } from './events.js';
import { count, number } from './format.js';
import { replayButton } from './replay-dialog.js';
import { reload } from './router.js';
import { settings } from './settings.js';
import { button } from './widgets.js';

/** @type {Set<string>} Ids, so that a refresh never adds a row to it. */
const selected = new Set();
/** @type {EventRow[]} The rows that match the filter, on all pages. */
let matching = [];

/** @param {EventRow[]} rows */
const idsOf = (rows) => rows.flatMap(({ id }) => id ?? []);

/**
 * The oldest first. The handler of an incomplete run may have ignored its step on purpose, and a stale one is refused.
 * @param {EventRow[]} rows
 */
export function replayableRows(rows) {
  const began = (/** @type {EventRow} */ row) => Date.parse(row.since ?? '') || 0;
  const replayable = rows.filter((row) => row.can_replay && !['incomplete', 'stale'].includes(row.event_status ?? ''));
  return replayable.sort((a, b) => began(a) - began(b));
}

/** @param {EventRow[]} rows */
export function setSelectable(rows) {
  matching = rows;
  const ids = new Set(idsOf(rows));
  for (const id of selected) if (!ids.has(id)) selected.delete(id);
}

/** @param {string[]} ids @param {boolean} isSelected */
function select(ids, isSelected) {
  for (const id of ids) {
    if (isSelected) selected.add(id);
    else selected.delete(id);
  }
  for (const box of document.querySelectorAll('input')) {
    if (box.dataset.id) box.checked = box.defaultChecked = selected.has(box.dataset.id);
  }
  const hadFocus = document.activeElement?.id === 'select-all';
  document.getElementById('selection')?.replaceWith(selectionBar());
  if (hadFocus) document.getElementById('select-all')?.focus();
}

/** @param {Event} event */
const isChecked = ({ target }) => target instanceof HTMLInputElement && target.checked;

/** @type {Column<EventRow>} */
export const SELECT_COLUMN = {
  name: '',
  style: 'select',
  cell: ({ id, display }) =>
    id &&
    matching.some((row) => row.id === id) &&
    h('input', {
      type: 'checkbox',
      'data-id': id,
      'aria-label': `Select ${display}`,
      checked: selected.has(id),
      change: (event) => select([id], isChecked(event)),
    }),
};

/** @param {EventRow[]} rows */
function discardButton(rows) {
  const ask = () =>
    confirm({
      title: `Discard ${count(rows.length, 'event')}?`,
      body: [h('p', {}, 'Their stored requests are deleted for good, so they can no longer be replayed.')],
      verb: 'Discard',
      style: 'danger',
      command: () => ['discard', '--', ...idsOf(rows)],
      submit: async (_, signal, showProgress) =>
        reload(await changeAll('discard', await readUnchangedIds(rows, signal), rows.length, signal, showProgress)),
    });
  return button(`Discard ${number(rows.length)}…`, ask);
}

/** @returns {HTMLElement} */
export function selectionBar() {
  const all = h('input', {
    id: 'select-all',
    type: 'checkbox',
    checked: selected.size === matching.length,
    change: (event) => select(idsOf(matching), isChecked(event)),
  });
  all.indeterminate = selected.size > 0 && selected.size < matching.length;
  const label = selected.size
    ? `${number(selected.size)} of ${number(matching.length)} selected`
    : `Select all ${number(matching.length)}`;
  const rows = matching.filter(({ id }) => id && selected.has(id));
  const replayable = replayableRows(rows);
  const actions = h(
    'div',
    { class: 'actions' },
    settings.write && rows.length > 0 && discardButton(rows),
    replayable.length > 0 && replayButton(`Replay ${number(replayable.length)}`, replayable),
  );
  // A refresh keeps a view that looks the same, so the buttons' ids must be a part of its looks.
  const ids = idsOf(rows).map((id) => id.slice(-8)).join('');
  return h('div', { id: 'selection', class: 'toolbar', 'data-ids': ids }, h('label', { class: 'check' }, all, label), actions);
}
