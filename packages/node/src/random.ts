/**
 * Makes effects comparable that contain random values, such as a token or a new row's UUID.
 *
 * A value is replaced by the first effect that has it. So an email with another token than its account's still differs.
 */

const WORD = /[\p{L}\p{N}_.:-]+/gu;
const RANDOM = /^(?=.*\d).{6}|^.{16}/;
/** A time doesn't count as random, because two equal times in one run can differ in the next. */
const TIME = /:|^(?=.{10})-?\d*\.?\d*n?$/;

export function findWords(effects: string[]): Set<string> {
  return new Set(effects.flatMap((effect) => effect.match(WORD) ?? []));
}

/** Keeps the order. `fixed` has the words that two runs without faults had in common, unless those runs were equal. */
export function mask(effects: string[], fixed: Set<string> | undefined): string[] {
  if (!fixed) return effects;
  const replace = (effect: string, by: (word: string) => string) =>
    effect.replace(WORD, (word) => (RANDOM.test(word) && !TIME.test(word) && !fixed.has(word) ? by(word) : word));
  const plain = effects.map((effect) => ({ effect, own: replace(effect, () => "<random>") }));
  const descending = plain.toSorted((one, other) => (one.own < other.own ? 1 : -1));
  const origins = new Map(descending.flatMap(({ effect, own }) => [...findWords([effect])].map((word) => [word, own])));
  return plain.map(({ effect, own }) => replace(effect, (word) => (origins.get(word) === own ? "<random>" : `<as in: ${origins.get(word)}>`)));
}
