// Lists in storage order. Their total is known only once all is read, so they are read up to a limit.

/** @import { Column, Context } from './types.ts' */
import { readCached } from './cache.js';
import { h } from './dom.js';
import { number } from './format.js';
import { hrefWith } from './router.js';
import { settings } from './settings.js';
import { pagedTable } from './table.js';
import { emptyState } from './widgets.js';

const FIRST_LIMIT = settings.live ? 1000 : 200;
const LIMIT_GROWTH = 5;

/**
 * @template Row
 * @param {Context} context
 * @param {{ args: string[], columns: Column<Row>[], empty: string }} list
 */
export async function listing(context, { args, columns, empty }) {
  const { params } = context;
  const limit = Math.max(1, parseInt(params.get('limit') ?? '', 10) || FIRST_LIMIT);
  /** @type {Row[]} */
  const rows = await readCached([...args, `--limit=${limit}`, '--'], context);
  if (!rows.length) return emptyState(empty);
  const next = limit * LIMIT_GROWTH;
  const more = h(
    'a',
    { href: hrefWith({ limit: String(next), page: params.get('page') }) },
    `Read up to ${number(next)}`,
  );
  return pagedTable(columns, rows, params, rows.length >= limit && more);
}

/**
 * Links that set the parameter `state`.
 * @param {string[]} states
 * @param {string} current
 */
export function stateTabs(states, current) {
  const tab = (/** @type {string} */ state) =>
    h('a', { href: hrefWith({ state, limit: null }), 'aria-current': state === current && 'true' }, state);
  return h('nav', { class: 'tabs', 'aria-label': 'State' }, ...states.map(tab));
}
