// What the server allows, as it has written it into the page.

import { byId } from './dom.js';

/**
 * `live` is false if the store bills each read. `operator` is the email address that IAP has verified.
 * @type {{ write: boolean, live: boolean, replay: boolean, demo: boolean, operator: string | null }}
 */
export const settings = JSON.parse(byId('settings').textContent);
