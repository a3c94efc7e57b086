// Keyboard shortcuts.

import { inform } from './dialog.js';
import { byId, h } from './dom.js';
import { reload } from './router.js';

/** @param {string} selector */
const all = (selector) => [...document.querySelectorAll(selector)].filter((found) => found instanceof HTMLElement);

/** @param {1 | -1} offset */
function moveFocus(offset) {
  const links = all('.row-link');
  const current = links.findIndex((link) => link === document.activeElement);
  links[current < 0 ? 0 : current + offset]?.focus();
}

/** @type {[key: string, meaning: string, action: () => unknown][]} */
const SHORTCUTS = [
  ['/', 'Find an event', () => byId('query').focus()],
  ['j', 'Next row; Enter opens it', () => moveFocus(1)],
  ['k', 'Previous row', () => moveFocus(-1)],
  [']', 'Next page', () => all('a[rel=next]')[0]?.click()],
  ['[', 'Previous page', () => all('a[rel=prev]')[0]?.click()],
  ['u', 'Up one level', () => all('.trail a').at(-1)?.click()],
  ['r', 'Refresh', () => reload()],
  ['?', 'These shortcuts', showShortcuts],
];

function showShortcuts() {
  const entries = SHORTCUTS.flatMap(([key, meaning]) => [h('dt', {}, h('kbd', {}, key)), h('dd', {}, meaning)]);
  inform('Keyboard shortcuts', h('dl', {}, ...entries));
}

export function installShortcuts() {
  byId('shortcuts').addEventListener('click', showShortcuts);
  addEventListener('keydown', (event) => {
    // Some layouts need AltGr for the brackets, which Windows reports as Ctrl and Alt.
    const isBrowserShortcut = event.metaKey || (event.ctrlKey && !event.altKey);
    if (isBrowserShortcut || event.target instanceof HTMLInputElement || document.querySelector('dialog')) return;
    const action = SHORTCUTS.find(([key]) => key === event.key)?.[2];
    if (!action || (event.altKey && /^[a-z]$/.test(event.key))) return;
    event.preventDefault();
    action();
  });
}
