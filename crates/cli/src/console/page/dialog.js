// Modal dialogs, and the confirmation that precedes each change.

/** @import { Child } from './types.ts' */
import { runChecked } from './cli.js';
import { fill, h, prose } from './dom.js';
import { count, messageOf } from './format.js';
import { reload } from './router.js';
import { alertBox, button } from './widgets.js';

/** @typedef {Record<string, FormDataEntryValue>} Fields */
/** @typedef {(signal: AbortSignal) => Promise<void>} Guard Throws if the store no longer has what the dialog describes. */

const MAX_CHECKED = 100;

/** @param {string} title @param {Child[]} children */
export function openDialog(title, ...children) {
  const dialog = h('dialog', { 'aria-label': title }, h('h2', {}, title), ...children);
  dialog.addEventListener('close', () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/** @param {string} title @param {Child[]} children */
export function inform(title, ...children) {
  const dialog = openDialog(
    title,
    ...children,
    h(
      'div',
      { class: 'actions' },
      button('Close', () => dialog.close()),
    ),
  );
}

/**
 * Nothing is submitted before the dry run of the current `command` is shown. The dialog stays open, with the error, if
 * `submit` throws. Closing it aborts the signal.
 * @param {object} options
 * @param {string} options.title @param {Child[]} options.body @param {string} options.verb @param {string} options.style
 * @param {(fields: Fields) => string[]} [options.command]
 * @param {(fields: Fields, signal: AbortSignal, showProgress: (text: string) => void) => unknown} options.submit
 */
export function confirm({ title, body, verb, style, command, submit }) {
  const [preview, problem, accept] = [h('div'), h('div'), h('button', { type: 'submit', class: style }, verb)];
  const [cancel, closed] = [button('Back', () => dialog.close()), new AbortController()];
  /** @type {() => Fields} */
  const fields = () => Object.fromEntries(new FormData(form));
  /** @type {string[] | undefined} */
  let previewed;
  const isPreviewed = () => JSON.stringify(command?.(fields())) === JSON.stringify(previewed);
  const update = () => {
    preview.hidden = !isPreviewed();
    fill(accept, preview.hidden ? 'Check' : verb);
  };
  const advance = async () => {
    accept.disabled = true;
    fill(problem);
    try {
      if (!command || isPreviewed()) {
        await submit(fields(), closed.signal, (text) => void fill(problem, h('p', { role: 'status' }, text)));
        return dialog.close();
      }
      const args = command(fields());
      previewed = undefined;
      fill(preview, h('p', { class: 'note' }, 'Checking…')).hidden = false;
      fill(preview, h('p', { class: 'note' }, ...prose(await dryRun(args, closed.signal))));
      previewed = args;
    } catch (error) {
      if (error === closed.signal.reason) return;
      fill(problem, alertBox(messageOf(error)));
      reload(dialog.open ? undefined : messageOf(error));
    }
    accept.disabled = false;
    update();
  };
  const onSubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    void advance();
  };
  const actions = h('div', { class: 'actions' }, cancel, accept);
  const form = h('form', { submit: onSubmit, input: update }, ...body, preview, problem, actions);
  const dialog = openDialog(title, form);
  dialog.addEventListener('close', () => closed.abort());
  (form.checkValidity() ? cancel : form.querySelector('input'))?.focus();
  if (command && form.checkValidity()) void advance();
  else update();
}

/**
 * What the command warns about, and what it would do. For several targets, each consequence is counted.
 * @param {string[]} args @param {AbortSignal} signal
 */
async function dryRun([name, ...rest], signal) {
  const end = rest.indexOf('--') + 1 + MAX_CHECKED;
  /** @type {{ detail: string | null, consequence?: string | null, omitted?: string[] }[]} */
  const reports = [];
  const onLine = (/** @type {string} */ line) => reports.push(JSON.parse(line));
  const { errors } = await runChecked([name, '--dry-run', ...rest.slice(0, end)], { signal, onLine });
  const texts = reports.map(({ detail, consequence, omitted = [] }) => {
    const text = (reports.length > 1 && consequence) || (detail ?? 'it is already done');
    return `${text.trim().replace(/\.$/, '')}${omitted.length ? `. It lacks ${omitted.join(', ')}` : ''}.`;
  });
  const counted = [...new Set(texts)].map((text) => `For ${count(texts.filter((other) => other === text).length, 'event')}: ${text}`);
  const sentences = [...errors.replace(/^pushonce: /gm, '').split('\n'), ...(texts.length > 1 ? counted : texts)];
  return `Dry run${rest.length > end ? ` of the first ${MAX_CHECKED}` : ''}: ${sentences.join(' ').trim()}`;
}

/** @param {string} name @param {string} label */
export const checkbox = (name, label) => h('label', { class: 'check' }, h('input', { type: 'checkbox', name }), label);
