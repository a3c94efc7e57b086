// Submitted tasks: their list, and one task.

/** @import { Child, Column, Task, View } from '../types.ts' */
import { readOne } from '../cli.js';
import { changeButton } from '../dialog.js';
import { timestamp } from '../format.js';
import { listing, stateTabs } from '../listing.js';
import { href } from '../router.js';
import { rowLink } from '../table.js';
import { badge, clipped, command, emptyState, facts, heading, mono, panel } from '../widgets.js';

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
  const cancel = changeButton({
    verb: 'Cancel task',
    warning: "The task won't start any more. A run in progress continues, but not past a sleep.",
    args: () => ['tasks', 'cancel', '--', id],
  });
  const top = heading({
    trail: [['Tasks', '#/tasks']],
    title: mono(id),
    summary: task ? [badge(task.state, TONES[task.state]), task.why] : undefined,
    actions: [task?.state === 'processing' && cancel],
  });
  const details = task
    ? panel('Task', facts(Object.entries(task).map(describeField)), command(['tasks', 'get', task.task_id]))
    : emptyState('The store has no such task');
  return { title: id, content: [top, details] };
}
