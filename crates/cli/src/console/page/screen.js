// Shows a view with its loading and error states, and refreshes it if reads cost nothing.

/** @import { Child, View } from './types.ts' */
import { clearCache, takeReadTime } from './cache.js';
import { readStoreName } from './cli.js';
import { byId, fill, h } from './dom.js';
import { formatTime, messageOf } from './format.js';
import { isReplaying } from './replay.js';
import { currentRoute } from './router.js';
import { settings } from './settings.js';
import { escapeUnseen } from './text.js';
import { alertBox, button, emptyState } from './widgets.js';

const MIN_POLL_MS = 5000;
// The store is busy with this page for a tenth of the time at most.
const POLL_PAUSE_FACTOR = 10;

const main = byId('view');
/** @type {View} */
let view;
let abort = new AbortController();
let [timer, pause, isDrawn, store] = [0, MIN_POLL_MS, false, ''];
/** @type {string | Node} */
let notice = '';

/** @param {View} next */
export async function show(next) {
  [view, isDrawn, notice] = [next, false, ''];
  fill(byId('notices'));
  const skeleton = [h('p', { class: 'soft', role: 'status' }, 'Reading the store…'), h('i'), h('i'), h('i')];
  fill(main, h('div', { class: 'loading' }, ...skeleton));
  main.focus({ preventScroll: true });
  const { scroll = 0 } = history.state ?? {};
  if (await draw()) scrollTo(0, scroll);
}

/** @param {string | Node} [next] */
export function refresh(next = '') {
  notice = next;
  clearCache();
  void draw();
}

function poll() {
  const isInUse = document.querySelector('dialog, main input:focus:not([type=checkbox])') || !getSelection()?.isCollapsed;
  const isEdited = [...main.querySelectorAll('input')].some((input) => input.type !== 'checkbox' && input.value !== input.defaultValue);
  if (document.hidden || isInUse || isEdited || isReplaying()) timer = window.setTimeout(poll, MIN_POLL_MS);
  else refresh(notice);
}

/** Returns false if a later call has taken over. */
async function draw() {
  clearTimeout(timer);
  abort.abort();
  const { signal } = (abort = new AbortController());
  const [started, problems] = [Date.now(), notice ? [notice] : []];
  let age = 0;
  main.ariaBusy = 'true';
  try {
    if (!store) fill(byId('store'), (store = await readStoreName(signal)));
    const { title, content } = await view({
      params: currentRoute().params,
      signal,
      warn: (message) => problems.push(message),
    });
    if (signal.aborted) return false;
    document.title = `${escapeUnseen(title)} · ${escapeUnseen(store)} · pushonce`;
    replaceContent(content);
    isDrawn = true;
    const readAt = takeReadTime();
    age = Date.now() - +readAt;
    // A view from the cache says nothing about the store's speed.
    if (+readAt >= started) pause = Math.max(MIN_POLL_MS, POLL_PAUSE_FACTOR * (Date.now() - started));
    const policy = settings.live ? 'refreshes by itself' : 'this store bills reads, so it refreshes only on request';
    fill(byId('freshness'), `Read at ${formatTime(readAt)} · ${policy}`);
  } catch (error) {
    if (signal.aborted) return false;
    if (isDrawn) problems.push(`This view is out of date. ${messageOf(error)}`);
    else
      replaceContent([
        emptyState(
          "Couldn't load this view",
          '',
          alertBox(messageOf(error)),
          button('Try again', () => refresh()),
        ),
      ]);
  }
  main.ariaBusy = 'false';
  const notices = h('div', {}, ...problems.map((problem) => (typeof problem === 'string' ? alertBox(problem) : problem)));
  if (!notices.isEqualNode(byId('notices').firstChild)) fill(byId('notices'), notices);
  if (settings.live) timer = window.setTimeout(poll, Math.max(0, pause - age));
  return true;
}

/**
 * Keeps the focus, and leaves an unchanged view alone.
 * @param {Child[]} content
 */
function replaceContent(content) {
  const next = h('div', { class: 'stack' }, ...content);
  if (next.isEqualNode(main.firstChild)) return;
  const nameOf = (/** @type {Element} */ control) => control.getAttribute('href') ?? control.textContent;
  const focused = document.activeElement;
  const name = focused?.matches('main a, main button') && nameOf(focused);
  fill(main, next);
  const controls = [...main.querySelectorAll('a'), ...main.querySelectorAll('button')];
  if (name) (controls.find((control) => nameOf(control) === name) ?? main).focus({ preventScroll: true });
}
