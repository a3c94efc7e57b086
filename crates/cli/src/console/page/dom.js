// Builds elements. A string is always text, never HTML, and its invisible characters are escaped.

/** @import { Child } from './types.ts' */
import { escapeUnseen, oneLine } from './text.js';

/**
 * A function in `attributes` listens to the event of that name.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Record<string, string | number | boolean | null | undefined | ((event: Event) => unknown)>} [attributes]
 * @param {Child[]} children
 */
export function h(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === 'function') element.addEventListener(name, value);
    else if (value === true) element.setAttribute(name, '');
    else if (name === 'value' && typeof value === 'string') element.setAttribute(name, value);
    else if (value !== false && value != null) element.setAttribute(name, escapeUnseen(String(value)));
  }
  return fill(element, ...children);
}

/**
 * Replaces the children of an element.
 * @template {Element} Parent
 * @param {Parent} parent
 * @param {Child[]} children
 */
export function fill(parent, ...children) {
  const present = children.flatMap((child) => (child ? [child] : []));
  parent.replaceChildren(...present.map((child) => (typeof child === 'string' ? escapeUnseen(child) : child)));
  return parent;
}

/**
 * Text that keeps its line breaks.
 * @param {string} text
 */
export function multiline(text) {
  return new Text(text.split('\n').map(escapeUnseen).join('\n'));
}

/**
 * A sentence of the CLI, with code in place of its backticks. It is still only text.
 * @param {string} text
 * @param {(part: string) => Child[]} [render]
 */
export function prose(text, render = (part) => [part]) {
  return text.split(/`([^`]+)`/).flatMap((part, index) => (index % 2 ? [h('code', {}, ...render(part))] : render(part)));
}

/**
 * An event's detail, which is either a sentence of the CLI or a handler's error. An error keeps its backticks.
 * @param {string} text
 * @param {(part: string) => Child[]} [render]
 */
export function detailText(text, render = (part) => [part]) {
  return /^(the run crashed or was killed after|sleeps in|waits for) /.test(text) ? prose(text, render) : render(oneLine(text));
}

/** @param {string} id */
export function byId(id) {
  const element = document.getElementById(id);
  if (!element) throw new Error(`the page has no #${id}`);
  return element;
}
