// Submitted tasks: their list, and one task.

/** @import { Child, Column, Task, View } from '../types.ts' */
import { change, readOne } from '../cli.js';
import { confirm } from '../dialog.js';
import { h } from '../dom.js';
import { timestamp } from '../format.js';
import { listing, stateTabs } from '../listing.js';
import { href, reload } from '../router.js';
import { settings } from '../settings.js';
import { rowLink } from '../table.js';
import { badge, button, clipped, command, emptyState, facts, heading, mono, panel } from '../widgets.js';

/** @type {Record<string, string>} */
const TONES = { processing: 'busy', failed: 'failing', completed: 'good' };
const STATES = Object.keys(TONES);

/** @type {Column<Task>[]} */
const COLUMNS = [
  { name: 'Task', style: 'lead', cell: ({ task_id: id }) => rowLink(href('task', { id }), id, id) },
  { name: 'State', style: 'state', cell: ({ state, why }) => badge(why ?? state, TONES[state]) },
  { name: 'Type', style: 'wide soft', cell: (task) => clipped(task.task_type) },
  { name: 'Updated', style: 'when', cell: (task) => timestamp(task.updated_at) },
];

/** @type {View} */
export async function tasksView(context) {
  const state = STATES.find((state) => state === context.params.get('state')) ?? STATES[0];
  const list = await listing(context, {
    args: ['tasks', 'list', `--state=${state}`],
    columns: COLUMNS,
    empty: `No ${state} tasks`,
  });
  return {
    title: 'Tasks',
    content: [heading({ title: 'Tasks', summary: ['In storage order'] }), stateTabs(STATES, state), list],
  };
}

/**
 * Any field of a task, including those of a newer release.
 * @param {[string, unknown]} field
 * @returns {[string, Child]}
 */
function describeField([name, value]) {
  const label = name[0].toUpperCase() + name.slice(1).replace(/_at$/, '').replaceAll('_', ' ');
  if (typeof value !== 'string' || name === 'result') return [label, mono(JSON.stringify(value))];
  return [label, /_at$|^run_before$/.test(name) ? timestamp(value) : value];
}

/** @type {View} */
export async function taskView({ params, signal }) {
  const id = params.get('id') ?? '';
  /** @type {Task | null} */
  const task = await readOne(['tasks', 'get', '--', id], signal);
  const warning = "The task won't start any more. A run in progress continues, but not past a sleep.";
  const submit = () => change(['tasks', 'cancel', '--', id]).then(() => reload());
  const ask = () => confirm({ title: 'Cancel task?', body: [h('p', {}, warning)], verb: 'Cancel task', style: 'danger', submit });
  const top = heading({
    trail: [['Tasks', '#/tasks']],
    title: mono(id),
    summary: task ? [badge(task.state, TONES[task.state]), task.why] : undefined,
    actions: [task?.state === 'processing' && settings.write && button('Cancel task…', ask)],
  });
  const details = task
    ? panel('Task', facts(Object.entries(task).map(describeField)), command(['tasks', 'get', task.task_id]))
    : emptyState('The store has no such task');
  return { title: id, content: [top, details] };
}
