// Numbers, times and untrusted text, as the pages show them.

const SUFFIXES: Record<string, number> = {
  n: 1e-9,
  u: 1e-6,
  m: 1e-3,
  "": 1,
  k: 1e3,
  M: 1e6,
  G: 1e9,
  T: 1e12,
  P: 1e15,
  E: 1e18,
  Ki: 2 ** 10,
  Mi: 2 ** 20,
  Gi: 2 ** 30,
  Ti: 2 ** 40,
  Pi: 2 ** 50,
  Ei: 2 ** 60,
};

/** Parses a Kubernetes quantity. Anything else counts as zero. */
export function quantity(text: string | undefined): number {
  const match = /^([+-]?[\d.]+(?:[eE][+-]?\d+)?)([A-Za-z]{0,2})$/.exec(text ?? "");
  return match ? Number(match[1]) * (SUFFIXES[match[2] ?? ""] ?? 0) || 0 : 0;
}

const WHOLE = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });

/** Formats a number with three significant digits, or as a whole number if it is larger. */
export function number(value: number): string {
  if (value > 0 && value < 0.001) return "<0.001";
  return Math.abs(value) >= 100 ? WHOLE.format(value) : String(Number(value.toPrecision(Math.abs(value) < 1 ? 2 : 3)));
}

export function bytes(value: number): string {
  const power = Math.max(0, Math.min(4, Math.floor(Math.log2(value || 1) / 10)));
  return `${number(value / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

export function cores(value: number): string {
  if (value === 0) return "0";
  return value < 1 ? `${number(value * 1000)}m` : count(value, "core");
}

export function seconds(value: number): string {
  return value < 1 ? `${number(value * 1000)} ms` : `${number(value)} s`;
}

export function percent(fraction: number): string {
  return fraction > 0 && fraction < 0.001 ? "<0.1%" : `${number(fraction * 100)}%`;
}

export function count(amount: number, noun: string): string {
  return `${number(amount)} ${noun}${amount === 1 ? "" : "s"}`;
}

/** Formats the time since a timestamp in its largest unit. */
export function age(since: number, now: number): string {
  const elapsed = Math.max(0, Math.floor((now - since) / 1000));
  if (elapsed < 120) return `${elapsed}s`;
  if (elapsed < 7200) return `${Math.floor(elapsed / 60)}m`;
  return elapsed < 172_800 ? `${Math.floor(elapsed / 3600)}h` : `${Math.floor(elapsed / 86_400)}d`;
}

/** Shortens the digest of an image reference. */
export function shortImage(image: string): string {
  return image.replace(/@sha256:([0-9a-f]{12})[0-9a-f]+$/, "@$1");
}

/** Turns a message of the API into a sentence. */
export function sentence(text: string): string {
  const trimmed = text.trim();
  return trimmed && trimmed.charAt(0).toUpperCase() + trimmed.slice(1) + (/[.!?]$/.test(trimmed) ? "" : ".");
}

// biome-ignore lint/suspicious/noControlCharactersInRegex: The expression exists to find control characters.
const COLORS = /\u001b\[[\d;]*m/g;
const INVISIBLE = /[^\P{Cc}\t\n]|\p{Bidi_Control}/gu;

/** Removes color codes, and shows other control characters and direction overrides as escapes. */
export function visible(text: string): string {
  return text.replace(COLORS, "").replace(INVISIBLE, (character) => {
    const code = character.charCodeAt(0);
    return code < 256 ? `\\x${code.toString(16).padStart(2, "0")}` : `\\u${code.toString(16).padStart(4, "0")}`;
  });
}

/** Orders strings by code unit, which is many times faster than a collator and right for Kubernetes names. */
export function compare<T extends string | number>(a: T, b: T): number {
  return a < b ? -1 : a > b ? 1 : 0;
}
