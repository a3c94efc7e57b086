// The view and its parameters, which follow the `#` of the URL: `#/events?consumer=orders&page=2`.

/** @import { Named } from './types.ts' */
import { save } from './storage.js';

/** Moves the token from the printed URL into storage, so that no link and no bookmark carries it. */
export function adoptToken() {
  const [, token, rest] = /^#([0-9a-f]{32})(\/.*)?$/.exec(location.hash) ?? [];
  if (!token) return;
  save('token', token);
  history.replaceState(null, '', `#${rest ?? '/'}`);
}

export function currentRoute() {
  const [path, ...query] = location.hash.replace(/^#\/?/, '').split('?');
  return { path, params: new URLSearchParams(query.join('?')) };
}

/**
 * Empty parameters are left out.
 * @param {string} path
 * @param {Record<string, string | null | undefined>} [params]
 */
export function href(path, params = {}) {
  const query = new URLSearchParams(Object.entries(params).flatMap(([name, value]) => (value ? [[name, value]] : [])));
  return query.size ? `#/${path}?${query}` : `#/${path}`;
}

/**
 * The current view with other parameters, on its first page unless they name one.
 * @param {Record<string, string | null>} changes
 */
export function hrefWith(changes) {
  const { path, params } = currentRoute();
  return href(path, { ...Object.fromEntries(params), page: null, ...changes });
}

/**
 * The key as an argument of the CLI. Two keys can be displayed alike, so this is the stored text, unless it has a NUL,
 * which no argument can hold.
 * @param {Omit<Named, 'display'>} named
 */
export const keyArgument = ({ consumer, key }) => `${consumer}:${key?.replaceAll('\0', '\\u{0}')}`;

/**
 * The page of an event, or of its key once its request is gone.
 * @param {Named & { id?: string | null }} event
 */
export const eventHref = (event) => href('event', { key: event.key === null ? null : keyArgument(event), id: event.id });

/**
 * Reads the store again and redraws the view.
 * @param {string | Node} [notice] A string is a problem. Stays above the view until the user leaves it.
 */
export function reload(notice) {
  dispatchEvent(new CustomEvent('reload', { detail: notice }));
}
