// The functions that `edits/locale.mjs` makes `Intl.RelativeTimeFormat` call.

type Phrases = Record<string, string>;

/** Returns the words that replace the numbers of a unit, such as `yesterday`. */
export function phrases(unit: string, known: Record<string, Phrases>): Phrases {
  return { 0: `this ${unit}`, ...known[unit] };
}

export function isPast(amount: number): boolean {
  return amount < 0 || Object.is(amount, -0);
}
