// `String.prototype.normalize`, which the engine lacks.

type Tables = {
  canonical: Record<string, string>;
  compatible: Record<string, string>;
  /** By the two characters that form one. */
  composed: Record<string, string>;
  /** The order of the combining classes. Starters are absent. */
  ranks: Record<string, number>;
};

/** Hangul syllables are computed from a leading consonant, a vowel and an optional trailing consonant. */
const [SYLLABLE, LEAD, VOWEL, TRAIL] = [0xac00, 0x1100, 0x1161, 0x11a7];
const [LEADS, VOWELS, TRAILS] = [19, 21, 28];

let tables: Tables | undefined;

Object.defineProperty(String.prototype, "normalize", {
  configurable: true,
  writable: true,
  value(this: string, form = "NFC"): string {
    if (!/^NFK?[CD]$/.test(form))
      throw new RangeError(`\`${form}\` is not a normalization form`);
    tables ??= /[^ -~\t\r\n]/.test(this)
      ? JSON.parse($dhowNormalization())
      : undefined;
    if (!tables) return `${this}`;
    const { canonical, compatible, ranks } = tables;
    const characters: string[] = [];
    for (const whole of `${this}`) {
      for (const part of (form.includes("K") && compatible[whole]) ||
        canonical[whole] ||
        splitSyllable(whole)) {
        let at = characters.length;
        while (ranks[characters[at - 1]] > ranks[part]) at--;
        characters.splice(at, 0, part);
      }
    }
    return (form.endsWith("C") ? compose(characters, tables) : characters).join(
      "",
    );
  },
});

function compose(characters: string[], { composed, ranks }: Tables): string[] {
  const result: string[] = [];
  let starter = -1;
  for (const next of characters) {
    const last = result.length - 1;
    const isReachable =
      starter >= 0 && (starter === last || ranks[result[last]] < ranks[next]);
    const both =
      isReachable &&
      (composed[result[starter] + next] ?? joinSyllable(result[starter], next));
    if (both) result[starter] = both;
    else {
      if (!ranks[next]) starter = result.length;
      result.push(next);
    }
  }
  return result;
}

function offset(character: string, first: number, count: number): number {
  const index = character.charCodeAt(0) - first;
  return index >= 0 && index < count ? index : Number.NaN;
}

function splitSyllable(character: string): string {
  const index = offset(character, SYLLABLE, LEADS * VOWELS * TRAILS);
  if (Number.isNaN(index)) return character;
  const pair = Math.floor(index / TRAILS);
  const parts = String.fromCharCode(
    LEAD + Math.floor(pair / VOWELS),
    VOWEL + (pair % VOWELS),
  );
  return index % TRAILS
    ? parts + String.fromCharCode(TRAIL + (index % TRAILS))
    : parts;
}

function joinSyllable(first: string, second: string): string | undefined {
  const pair =
    offset(first, LEAD, LEADS) * VOWELS + offset(second, VOWEL, VOWELS);
  if (pair >= 0) return String.fromCharCode(SYLLABLE + pair * TRAILS);
  const [index, trail] = [
    offset(first, SYLLABLE, LEADS * VOWELS * TRAILS),
    offset(second, TRAIL, TRAILS),
  ];
  return index % TRAILS === 0 && trail > 0
    ? String.fromCharCode(SYLLABLE + index + trail)
    : undefined;
}
