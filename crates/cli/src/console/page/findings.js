// The findings of the audit, and the button that dismisses them.

/** @import { Column, Finding } from './types.ts' */
import { changeAll } from './cli.js';
import { confirm } from './dialog.js';
import { h, prose } from './dom.js';
import { largestGroups, readOpenAgain } from './events.js';
import { count, number, timestamp } from './format.js';
import { eventHref, hrefWith, keyArgument, reload } from './router.js';
import { settings } from './settings.js';
import { paginate, rowLink, table } from './table.js';
import { button, panel } from './widgets.js';

const EXPLANATION = 'A finding is no failure: its run may have repeated or missed work, but nothing runs again because of it.';

const groupName = (/** @type {Finding} */ { consumer, pattern }) => `${consumer} ${pattern}`;

/** @param {Finding[]} group */
function groupLink([first, ...others]) {
  const name = others.length ? `${count(others.length + 1, 'key')} of ${first.consumer}` : first.display;
  return rowLink(others.length ? hrefWith({ finding: groupName(first) }) : eventHref(first), name, name);
}

/** @type {Column<Finding[]>[]} */
const COLUMNS = [
  { name: 'Key', style: 'lead narrow', cell: groupLink },
  { name: 'Finding', style: 'wide', cell: ([{ detail }]) => h('p', {}, ...prose(detail)) },
  { name: 'Found', style: 'when', cell: ([first]) => timestamp(first.found_at) },
];

/**
 * It names each key, because `--all` would also take the keys that have arrived since the view was drawn.
 * @param {string} name @param {Finding[]} findings All those of their keys.
 */
function dismissButton(name, findings) {
  const identify = (/** @type {Finding} */ finding) => JSON.stringify([keyArgument(finding), finding.detail]);
  /** @param {unknown} _ @param {AbortSignal} signal @param {(text: string) => void} showProgress */
  const submit = async (_, signal, showProgress) => {
    const [keys, shown] = [new Set(findings.map(keyArgument)), new Set(findings.map(identify))];
    for (const finding of (await readOpenAgain(signal)).totals.findings) {
      if (!shown.has(identify(finding))) keys.delete(keyArgument(finding));
    }
    reload(await changeAll('dismiss', [...keys], findings.length, signal, showProgress));
  };
  const title = `Dismiss ${count(findings.length, 'finding')}?`;
  const warning = 'Check what has happened downstream first. A done event stays done, and a waiting event keeps waiting.';
  const ask = () => confirm({ title, body: [h('p', {}, warning)], verb: 'Dismiss', style: 'danger', submit });
  return settings.write && button(name, ask);
}

/** One row for each group, or for each key of the chosen group. @param {Finding[]} all @param {URLSearchParams} params */
export function findingTable(all, params) {
  const chosen = all.filter((finding) => groupName(finding) === params.get('finding'));
  const [findings, groups] = chosen.length ? [chosen, chosen.map((finding) => [finding])] : [all, largestGroups(all, groupName)];
  const { rows, pager, isPaged } = paginate(groups, params, null, 'findings');
  const keys = new Set(findings.map(keyArgument));
  const dismiss = dismissButton(`Dismiss all ${number(findings.length)}…`, all.filter((finding) => keys.has(keyArgument(finding))));
  return [
    h('div', { class: 'toolbar' }, h('p', { class: 'soft small' }, EXPLANATION), dismiss),
    h('div', { id: 'findings', class: 'card' }, table(COLUMNS, rows), isPaged && pager),
  ];
}

/** @param {Finding[]} findings Those of one key. */
export function findingPanel(findings) {
  return panel(
    'Findings',
    ...findings.map(({ detail, found_at: at }) => h('p', { class: 'note' }, timestamp(at), ': ', ...prose(detail))),
    h('div', { class: 'toolbar' }, h('p', { class: 'soft small' }, EXPLANATION), dismissButton('Dismiss…', findings)),
  );
}
