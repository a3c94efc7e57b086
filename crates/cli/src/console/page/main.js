// Starts the page, and picks the view that the URL names.

/** @import { View } from './types.ts' */
import { clearCache } from './cache.js';
import { byId, fill } from './dom.js';
import { installShortcuts } from './keyboard.js';
import { adoptToken, currentRoute, href } from './router.js';
import { refresh, show } from './screen.js';
import { settings } from './settings.js';
import { installThemeSwitch } from './theme.js';
import { eventView } from './views/event.js';
import { eventsView } from './views/events.js';
import { overview } from './views/overview.js';
import { forgetSearchScan, searchView } from './views/search.js';
import { taskView, tasksView } from './views/tasks.js';
import { emptyState } from './widgets.js';

/** @type {Map<string, [view: View, section: string]>} */
const ROUTES = new Map([
  ['', [overview, '']],
  ['events', [eventsView, 'events']],
  ['event', [eventView, 'events']],
  ['search', [searchView, 'events']],
  ['tasks', [tasksView, 'tasks']],
  ['task', [taskView, 'tasks']],
]);

/** @type {View} */
const notFound = async () => ({ title: 'Not found', content: [emptyState('There is no such page')] });

const query = /** @type {HTMLInputElement} */ (byId('query'));
let lastPath = '';

function navigate() {
  adoptToken();
  const { path, params } = currentRoute();
  const [view, section] = ROUTES.get(path) ?? [notFound, path];
  // Only an entry that the user has come back to has a state.
  if (path !== lastPath && !(path === 'events' && history.state)) clearCache();
  lastPath = path;
  if (section === 'tasks') byId('tasks').hidden = false;
  for (const link of document.querySelectorAll('.bar nav a')) {
    link.ariaCurrent = link.getAttribute('href') === href(section) ? 'page' : null;
  }
  document.querySelectorAll('dialog').forEach((dialog) => dialog.close());
  query.value = params.get('q') ?? '';
  void show(view);
}

byId('search').addEventListener('submit', (event) => {
  event.preventDefault();
  if (!query.value.trim()) return;
  forgetSearchScan();
  const target = href('search', { q: query.value });
  if (location.hash === target) refresh();
  else location.hash = target;
});
byId('refresh').addEventListener('click', () => refresh());
addEventListener('reload', (event) => refresh(/** @type {CustomEvent<string | Node | null>} */ (event).detail ?? ''));
addEventListener('hashchange', navigate);
// A view is drawn after the browser would have restored its position.
history.scrollRestoration = 'manual';
addEventListener('click', () => history.replaceState({ scroll: scrollY }, ''), { capture: true });

fill(byId('mode'), settings.demo ? 'Demo' : !settings.write && 'Read-only');
fill(byId('operator'), settings.operator);
installThemeSwitch();
installShortcuts();
navigate();
