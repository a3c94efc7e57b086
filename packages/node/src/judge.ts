/** Compares a history of a rehearsal with the run that had no faults, and tells the story of a difference. */

import type { History, Player } from "./play.js";
import { REFERENCE } from "./random.js";

const MAX_NAMED_EFFECTS = 5;

const FAILS = "A retry skips finished steps, so a step must return what later code needs, and set no variable.";
const GIVES_UP = "A transient error must fail the run, so that it is retried. Reject a message only if no retry can help.";
const COMPENSATES =
  "The handler took a transient error for a final one. Rethrow that error, and compensate only for the `PermanentFailure` of a " +
  "step whose `permanent` matches only final errors. If the other step is meant to run, such as an alert, call `allowSkip` for it.";
const IGNORES = "The handler ignored the step's error. Rethrow it, set `strict`, or call `acceptFailure`.";
const SWALLOWS =
  "The provider's error was lost. A step's work must await the call and rethrow its error, and a transient error must not count " +
  "as permanent.";
const DIVERGES =
  "The retry ran other steps. Their names and conditions must be the same in each run, so read the time, random values and " +
  "changing data inside a step.";
const OTHER_VALUES =
  "The retry used other values. It skips finished steps, so a step must return what later code needs, and set no variable. " +
  "Read the time, random values and changing data inside a step.";
const RETURNS_EARLY =
  "The retry left work out. It skips finished steps, so don't decide by a variable that a step sets, or return early because " +
  "of what an earlier run has saved. Read changing data inside a step. Within one step, the work must be safe to begin again.";
const NO_KEY =
  "Work that is interrupted runs again. Give the provider the step's id as its idempotency key, or `step.run.effectId` outside " +
  "steps, and not a random one. Guard a database write with a unique row. If the effect can't have a key, `tolerate` it.";
const OUTSIDE_STEP = "Code outside steps runs in every retry, so move the effect into a step of its own.";
const SIGNAL_TIMING = "The effects must not depend on when the signal arrives.";

/** A history that has ended, with the text of each effect. In `effects`, random values are masked once they are compared. */
export type Played = Player & { texts: string[]; effects: string[]; fixedWords?: Set<string> };

/** What went wrong in a history, and the likely remedy. */
export interface Failure {
  story: string;
  remedy: string;
  /** The effects that were extra or missing. */
  effects: string[];
}

function count(effects: string[]): Map<string, number> {
  return effects.reduce((counts, effect) => counts.set(effect, (counts.get(effect) ?? 0) + 1), new Map<string, number>());
}

/** The effects that `one` has more often than `other`. */
export function surplus(one: { effects: string[] }, other: { effects: string[] }): string[] {
  const others = count(other.effects);
  return [...count(one.effects)].flatMap(([effect, own]) => (own > (others.get(effect) ?? 0) ? [effect] : [])).sort();
}

export function list(what: string, effects: string[]): string {
  const more = effects.length > MAX_NAMED_EFFECTS ? [`and ${effects.length - MAX_NAMED_EFFECTS} more`] : [];
  return effects.length ? [`\n  these effects were ${what}:`, ...effects.slice(0, MAX_NAMED_EFFECTS), ...more].join("\n    ") : "";
}

function areSame(one: Set<string>, other: Set<string>): boolean {
  return one.size === other.size && [...one].every((step) => other.has(step));
}

export function judge(history: History, clean: Played, played: Played, tolerated: readonly string[]): Failure | undefined {
  const counts = count(played.effects);
  const isRepeat = (effect: string) => (counts.get(effect) ?? 0) > 1;
  const isTolerated = (effect: string) => tolerated.some((text) => effect.split(REFERENCE)[0]?.includes(text));
  const hasRepeatedWork = !played.begun.length || new Set(played.begun).size < played.begun.length;
  // A handler may take another way once it has given up on a step, so then only a repeat is a mistake.
  const hasGivenUp = !areSame(played.givenUp, clean.givenUp);
  const missing = hasGivenUp ? [] : surplus(clean, played);
  const afterCrash = played.aroundCrashes.flatMap(([before, after]) => surplus({ effects: after }, { effects: before }));
  const extra = surplus(played, clean)
    .filter((effect) => !afterCrash.some((text) => played.effects[played.texts.indexOf(text)] === effect))
    .filter((effect) => !(hasRepeatedWork && isRepeat(effect) && isTolerated(effect)))
    .filter((effect) => isRepeat(effect) || (!hasGivenUp && areSame(played.optional, clean.optional)));
  const hasOtherEnd = played.outcome !== clean.outcome && (!hasGivenUp || played.outcome === "failed");
  if (!extra.length && !missing.length && !hasOtherEnd) return undefined;

  function findRemedy(): string {
    if (!history.fault) return SIGNAL_TIMING;
    const { kind, call } = history.fault;
    const isFailure = kind === "a transient failure of" || call !== undefined;
    const hasOtherSteps = played.begun.some((step) => !clean.begun.includes(step));
    if (isFailure && played.outcome === "dead-lettered" && hasOtherEnd) return GIVES_UP;
    if (isFailure && hasOtherSteps) return COMPENSATES;
    if (isFailure && [...played.refused].some((step) => !clean.refused.has(step))) return SWALLOWS;
    if (isFailure && played.hasIgnoredError && !hasOtherEnd) return IGNORES;
    if (hasOtherEnd) return FAILS;
    if (hasOtherSteps) return DIVERGES;
    if (call !== undefined && !played.hasFailedRun && missing.length) return SWALLOWS;
    if (!extra.length) return RETURNS_EARLY;
    if (kind === "a crash during") return NO_KEY;
    if (!extra.every(isRepeat)) return OTHER_VALUES;
    return hasRepeatedWork && kind !== "a transient failure of" ? NO_KEY : OUTSIDE_STEP;
  }

  const end = hasOtherEnd ? `\n  ${describeEnd(played)}` : "";
  const story = `${describeHistory(history)}${end}${list("extra", extra)}${list("missing", missing)}`;
  return { story, remedy: findRemedy(), effects: [...extra, ...missing] };
}

export function describeEnd({ outcome, error }: Played): string {
  return `the event ended as ${outcome}: ${error}`;
}

export function describeHistory({ fault, signals }: History): string {
  const step = fault?.step === undefined ? "" : `${fault.call === undefined ? "" : " at"} \`${fault.step}\``;
  const start = fault ? `after ${fault.kind}${step}` : "without a fault";
  return `${start}${signals.map(({ name, timing }) => `, with the signal \`${name}\` ${timing}`).join("")},`;
}
