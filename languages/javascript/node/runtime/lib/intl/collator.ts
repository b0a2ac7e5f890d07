// `Intl.Collator` in Unicode's default order, as far as it follows from short tables. Other characters of one
// script are in the order of their code points, because a user's name must not make a sort throw.

import { checkLocale, checkOptions, LOCALE } from "./locale.js";

/** A character without its accents and case, or a run of digits. */
type Element = { base: string; accents: string; variant: number };

/** The kinds of characters, in their order. */
const KINDS = [
  /\s/,
  /\p{P}/u,
  /[\p{Sk}\p{Sm}\p{So}]/u,
  /\p{Sc}/u,
  /\d/,
  /\p{sc=Latin}/u,
  /\p{sc=Greek}/u,
  /\p{sc=Cyrillic}/u,
  /\p{sc=Georgian}/u,
  /\p{sc=Armenian}/u,
  /\p{sc=Hebrew}/u,
  /\p{sc=Arabic}/u,
  /\p{sc=Devanagari}/u,
  /\p{sc=Thai}/u,
  /[^\p{sc=Hangul}\p{sc=Hiragana}\p{sc=Han}]/u,
  /\p{sc=Hangul}/u,
  /\p{sc=Hiragana}/u,
  /\p{sc=Han}/u,
];

const ORDER =
  "\t\n\v\f\r _-–—,;:!¡?¿.·'‹›\"«»()[]{}§¶@*/\\&#%•`^°©®+±÷×<=>|~¢$£¥€0123456789abcdefghiıjklmnŋopqrstuvwxyzþ" +
  "αβγδεζηθικλμνξοπρστυφχψωабвгдђеєжзѕиійјклљмнњопрстћуфхцчџшщъыьэюя";

/** Each precedes its usual form in Unicode, and sorts as that does: small kana, and Hebrew's final letters. */
const VARIANTS = "ぁぃぅぇぉっゃゅょゎךםןףץ";
const KATAKANA_OFFSET = 0x60;

/** In their order. The last one marks a letter that sorts as others do. */
const ACCENTS =
  "\u0301\u0300\u0306\u0302\u030c\u030a\u0308\u030b\u0303\u0307\u0338\u0327\u0328\u0304\u0335\u0309\u031b\u0323\u0326\u036f";

/** Characters that Unicode does not decompose. */
const EXPANSIONS: Record<string, string> = {
  ß: "s\u036fs",
  æ: "a\u036fe",
  œ: "o\u036fe",
  ð: "d\u036f",
  ø: "o\u0338",
  ł: "l\u0335",
  đ: "d\u0335",
  ħ: "h\u0335",
  ς: "σ",
  й: "й",
  ґ: "г\u036f",
  "‘": "'",
  "’": "'",
  "“": '"',
  "”": '"',
  "„": '"',
};

export class Collator {
  #options: Intl.CollatorOptions;

  constructor(locales?: unknown, options: Intl.CollatorOptions = {}) {
    // These languages use the default order.
    if (
      !/^(de|en|fr(?!-CA)|id|it|nl|pt)(-[a-z]{2})?$/i.test(
        `${[locales].flat()[0]}`,
      )
    )
      checkLocale(locales);
    checkOptions("Collator", options, {
      collation: ["default"],
      sensitivity: ["base", "accent", "case", "variant"],
    });
    const {
      usage = "sort",
      sensitivity = "variant",
      ignorePunctuation = false,
      numeric = false,
      caseFirst = "false",
    } = options;
    this.#options = {
      usage,
      sensitivity,
      ignorePunctuation,
      numeric,
      caseFirst,
    };
  }

  get compare(): (left: unknown, right: unknown) => number {
    return (left, right) => compare(`${left}`, `${right}`, this.#options);
  }

  resolvedOptions(): object {
    return { locale: LOCALE, collation: "default", ...this.#options };
  }
}

export function compare(
  left: string,
  right: string,
  options: Intl.CollatorOptions,
): number {
  if (left === right) return 0;
  const {
    sensitivity = "variant",
    numeric,
    ignorePunctuation,
    caseFirst,
  } = options;
  // Most texts differ in plain characters, which are in the order of their codes.
  if (!numeric && !ignorePunctuation && !/[^a-zA-Z\d .-]/.test(left + right)) {
    const [a, b] = [left.toLowerCase(), right.toLowerCase()];
    if (a !== b) return order(a, b);
  }
  const [as, bs] = [elements(left, options), elements(right, options)];
  let [accents, variant] = [0, 0];
  for (let index = 0; index < as.length && index < bs.length; index++) {
    const [a, b] = [as[index], bs[index]];
    if (a.base !== b.base) return compareBases(a.base, b.base);
    accents ||= order(a.accents, b.accents);
    variant ||=
      caseFirst === "upper"
        ? order(a.variant ^ 2, b.variant ^ 2)
        : order(a.variant, b.variant);
  }
  return (
    order(as.length, bs.length) ||
    { base: 0, accent: accents, case: variant, variant: accents || variant }[
      sensitivity
    ]
  );
}

function elements(
  text: string,
  { numeric, ignorePunctuation }: Intl.CollatorOptions,
): Element[] {
  const found: Element[] = [];
  for (const character of text.normalize()) {
    const lower = character.toLowerCase();
    const expanded = EXPANSIONS[lower] ?? lower.normalize("NFKD").toLowerCase();
    const variant =
      (lower === character ? 0 : 2) +
      (expanded.normalize() === lower.normalize() ? 0 : 1);
    for (const base of expanded) {
      const last = found.at(-1);
      if (
        /(?![\t-\r])[\p{Cc}\p{DI}]/u.test(base) ||
        (ignorePunctuation && /[\s\p{P}]/u.test(base))
      )
        continue;
      if (
        last &&
        /[\u0300-\u036f\u0591-\u05bd\u064b-\u0652\u3099\u309a]/.test(base)
      )
        last.accents += ACCENTS.includes(base)
          ? String.fromCharCode(ACCENTS.indexOf(base))
          : base;
      else if (last && numeric && /^\d\d/.test(last.base[0] + base))
        last.base = last.base === "0" ? base : last.base + base;
      else {
        const usual = usualForm(base);
        found.push({
          base: usual,
          accents: "",
          variant: variant | Number(usual !== base),
        });
      }
    }
  }
  return found;
}

function compareBases(a: string, b: string): number {
  if (/^\d\d/.test(a[0] + b[0]))
    return order(a.length, b.length) || order(a, b);
  const places = [a, b].map((it) => ORDER.indexOf(it[0]));
  if (!places.includes(-1)) return order(places[0], places[1]);
  const kinds = [a, b].map((it) => KINDS.findIndex((kind) => kind.test(it)));
  return (
    order(kinds[0], kinds[1]) ||
    order(places[0] < 0, places[1] < 0) ||
    order(a.codePointAt(0), b.codePointAt(0))
  );
}

function usualForm(base: string): string {
  const letter = /[ァ-ヶ]/.test(base)
    ? String.fromCharCode(base.charCodeAt(0) - KATAKANA_OFFSET)
    : base;
  return VARIANTS.includes(letter)
    ? String.fromCharCode(letter.charCodeAt(0) + 1)
    : letter;
}

function order<T>(a: T, b: T): number {
  return a < b ? -1 : a > b ? 1 : 0;
}
