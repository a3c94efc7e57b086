/**
 * Makes effects comparable that contain random values, such as a token or a new row's UUID.
 *
 * A value is replaced by a reference to the first effect that has it. So an email with another token than its account's
 * still differs.
 */

/** Follows an effect's own text. */
export const REFERENCE = ", with the value of: ";

const MIN_LENGTH = 6;
/** A word of this length counts as random even if it has only small letters. */
const LONG_LENGTH = 16;
/** A word, or a character between words. A `.` or `:` between two digits is part of a word. */
const PIECE = /(?:[\p{L}\p{N}_-]|(?<=\d)[.:](?=\d))+|./gsu;
/** A time of day, or a Unix time, which may be a `bigint`. */
const TIME = /:|^1[\d.]{9,}n?$/;
const MIXED = /\d|.\p{Lu}/u;

function split(effect: string): string[] {
  return effect.match(PIECE) ?? [];
}

export function findWords(effects: string[]): Set<string> {
  return new Set(effects.flatMap(split));
}

/** A time doesn't count, because two equal times in one run can differ in the next. */
function looksRandom(word: string): boolean {
  return !TIME.test(word) && word.length >= (MIXED.test(word) ? MIN_LENGTH : LONG_LENGTH);
}

/** Keeps the order. `fixed` has the words that two runs without faults had in common, unless those runs were equal. */
export function mask(effects: string[], fixed: Set<string> | undefined): string[] {
  if (!fixed) return effects;
  const isRandom = (word: string) => looksRandom(word) && !fixed.has(word);
  const parts = effects.map(split).map((words) => ({
    // An effect that those runs lacked, such as an alert, must not become a value's origin.
    isNew: words.some((word) => !isRandom(word) && !fixed.has(word)),
    text: words.map((word) => (isRandom(word) ? "<random>" : word)).join(""),
    values: words.filter(isRandom),
  }));
  // A map keeps the last entry for each key.
  const descending = parts.toSorted((one, other) => Number(other.isNew) - Number(one.isNew) || (one.text < other.text ? 1 : -1));
  const origins = new Map(descending.flatMap(({ text, values }) => values.map((value) => [value, text])));
  return parts.map(({ text, values }) => [text, ...values.map((value) => origins.get(value)).filter((origin) => origin !== text)].join(REFERENCE));
}
