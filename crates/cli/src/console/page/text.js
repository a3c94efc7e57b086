// Makes user text safe to read and to paste into a shell.

// The same characters as `is_unseen` in crates/core/src/unseen.rs.
const UNSEEN = /(?! )[\p{Cc}\p{White_Space}\p{Default_Ignorable_Code_Point}\u2800\ufff9-\ufffb]/gu;
/** @type {Record<string, string>} */
const NAMED_ESCAPES = { '\n': '\\n', '\r': '\\r', '\t': '\\t' };

/**
 * Escapes invisible characters as the CLI does. Escaping twice changes nothing.
 * @param {string} text
 */
export function escapeUnseen(text) {
  return text.replace(UNSEEN, (unseen) => NAMED_ESCAPES[unseen] ?? `\\u{${unseen.codePointAt(0)?.toString(16)}}`);
}

/** @param {string} error */
export const oneLine = (error) => error.replace(/[\t\n\r]+/g, ' ');

/**
 * The command line for a POSIX shell.
 * @param {string[]} args
 */
export function commandLine(args) {
  const quote = (/** @type {string} */ word) =>
    /^[\w.:/-][\w.:/=-]*$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
  return ['pushonce', ...args].map(escapeUnseen).map(quote).join(' ');
}
