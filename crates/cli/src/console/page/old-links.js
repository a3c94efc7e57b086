// Leads the links of release 0.1.2 to today's pages.

import { href } from './router.js';

/** @type {Record<string, string | undefined>} */
const STATUS_OF_STATE = {
  waiting: 'waiting',
  redriven: 'discarded',
  discarded: 'discarded',
  claimed: 'running',
  released: 'failing',
  started: 'lost',
  done: 'done',
};

/**
 * `null` if the link is current.
 * @param {string} path @param {URLSearchParams} params
 */
export function translateLink(path, params) {
  const { kind, state = '', prefix, id, ...rest } = Object.fromEntries(params);
  switch (path) {
    case '':
      return kind || rest.consumer ? href('events', { ...rest, status: kind }) : null;
    case 'group':
      return href('events', { ...rest, status: kind });
    case 'inbox':
    case 'dead-letters':
      return href('events', { ...rest, status: STATUS_OF_STATE[state] });
    case 'keys':
      return href('events', { ...rest, status: STATUS_OF_STATE[state] ?? 'done', text: prefix });
    case 'key':
      return href('event', { ...rest, key: id });
    case 'dead-letter':
      return href('event', { ...rest, id });
    default:
      return null;
  }
}
