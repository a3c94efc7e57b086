// Tables and their paging.

/** @import { Child, Column } from './types.ts' */
import { h } from './dom.js';
import { number } from './format.js';
import { hrefWith } from './router.js';

const PAGE_SIZE = 50;

/**
 * The link that a click anywhere in its row follows.
 * @param {string} href @param {string} title @param {Child[]} children
 */
export const rowLink = (href, title, ...children) => h('a', { class: 'row-link mono', href, title }, ...children);

/** @param {Event} event */
function followRow({ target }) {
  if (!(target instanceof Element) || target.closest('a, .select') || !getSelection()?.isCollapsed) return;
  target.closest('tr')?.querySelector('a')?.click();
}

/**
 * @template Row
 * @param {Column<Row>[]} columns
 * @param {Row[]} rows
 */
export function table(columns, rows) {
  const drawRow = (/** @type {Row} */ row) =>
    h(
      'tr',
      { class: 'row' },
      ...columns.map(({ name, style, cell }) => h('td', { class: style, 'data-name': name }, cell(row))),
    );
  return h(
    'table',
    { click: followRow },
    h('thead', {}, h('tr', {}, ...columns.map(({ name, style }) => h('th', { scope: 'col', class: style }, name)))),
    h('tbody', {}, ...rows.map(drawRow)),
  );
}

/**
 * The rows of the page that the URL names, and the pager.
 * @template Row
 * @param {Row[]} all
 * @param {URLSearchParams} params
 * @param {Child} [more] Reads more rows, if the list is cut off.
 * @param {string} [parameter] Names the page in the URL. A view's second table needs its own.
 */
export function paginate(all, params, more, parameter = 'page') {
  const last = Math.max(1, Math.ceil(all.length / PAGE_SIZE));
  const page = Math.min(last, Math.max(1, parseInt(params.get(parameter) ?? '', 10) || 1));
  const skipped = (page - 1) * PAGE_SIZE;
  const rows = all.slice(skipped, skipped + PAGE_SIZE);
  const link = (/** @type {string} */ name, /** @type {number} */ to, rel = '') =>
    to === page || to < 1 || to > last
      ? h('span', { class: 'button', 'aria-disabled': 'true' }, name)
      : h('a', { class: 'button', rel, href: hrefWith({ page: params.get('page'), [parameter]: String(to) }) }, name);
  const links = [
    link('First', 1),
    link('Previous', page - 1, 'prev'),
    link('Next', page + 1, 'next'),
    link('Last', last),
  ];
  const range = `${number(skipped + 1)}–${number(skipped + rows.length)} of ${number(all.length)}${more ? ' or more' : ''}`;
  const pager = h(
    'nav',
    { class: 'pager', 'aria-label': 'Pages' },
    h('span', { class: 'soft' }, range),
    more,
    last > 1 && h('div', { class: 'actions' }, ...links),
  );
  return { rows, pager, isPaged: last > 1 };
}

/**
 * @template Row
 * @param {Column<Row>[]} columns @param {Row[]} all @param {URLSearchParams} params @param {Child} [more]
 */
export function pagedTable(columns, all, params, more) {
  const { rows, pager } = paginate(all, params, more);
  return h('div', { class: 'card' }, table(columns, rows), pager);
}
