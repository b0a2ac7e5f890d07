// `Intl.NumberFormat` for American English.

import { unsupported } from "../unsupported.js";
import {
  checkLocale,
  checkOptions,
  join,
  LOCALE,
  type Part,
} from "./locale.js";

type Options = Intl.NumberFormatOptions;

const VALUES = {
  style: ["decimal", "percent", "currency"],
  notation: ["standard"],
  numberingSystem: ["latn"],
  currencyDisplay: ["symbol", "code"],
  currencySign: ["standard"],
  signDisplay: ["auto", "always", "never", "exceptZero", "negative"],
  useGrouping: [true, false, "auto", "always"],
  roundingMode: ["halfExpand"],
  roundingIncrement: [1],
  roundingPriority: ["auto"],
  trailingZeroDisplay: ["auto"],
};

/** Other currencies show their code. */
const SYMBOLS: Record<string, string> = {
  AUD: "A$",
  BRL: "R$",
  CAD: "CA$",
  CNY: "CN¥",
  EUR: "€",
  GBP: "£",
  HKD: "HK$",
  ILS: "₪",
  INR: "₹",
  JPY: "¥",
  KRW: "₩",
  MXN: "MX$",
  NZD: "NZ$",
  PHP: "₱",
  TWD: "NT$",
  USD: "$",
  VND: "₫",
};

/** The known currencies, by the number of their decimals. */
const CURRENCIES = [
  "CLP ISK JPY KRW PYG UGX VND",
  "",
  "AED ARS AUD BDT BGN BRL CAD CHF CNY CZK DKK EGP EUR GBP GHS HKD ILS INR KES LKR MAD MXN MYR NGN NOK NZD PEN PHP PLN QAR RON RUB SAR SEK SGD THB TRY TWD UAH USD ZAR",
  "BHD JOD KWD OMR TND",
];

export class NumberFormat {
  #options: Options & {
    minimumFractionDigits: number;
    maximumFractionDigits: number;
  };

  constructor(locales?: unknown, options: Options = {}) {
    checkLocale(locales);
    checkOptions("NumberFormat", options, VALUES);
    const {
      style = "decimal",
      minimumFractionDigits: least,
      maximumFractionDigits: most,
    } = options;
    const decimals = style === "currency" ? decimalsOf(options.currency) : 0;
    const minimumFractionDigits = Number(
      least ?? Math.min(decimals, most ?? decimals),
    );
    const maximumFractionDigits = Number(
      most ??
        Math.max(minimumFractionDigits, style === "decimal" ? 3 : decimals),
    );
    if (
      !(
        0 <= minimumFractionDigits &&
        minimumFractionDigits <= maximumFractionDigits &&
        maximumFractionDigits <= 100
      )
    )
      throw new RangeError("maximumFractionDigits value is out of range.");
    this.#options = {
      minimumIntegerDigits: 1,
      useGrouping: "auto",
      notation: "standard",
      signDisplay: "auto",
      ...options,
      style,
      minimumFractionDigits,
      maximumFractionDigits,
    };
  }

  get format(): (value: unknown) => string {
    return (value) => join(this.formatToParts(value));
  }

  formatToParts(value: unknown): Part[] {
    const {
      style,
      signDisplay,
      currency = "",
      currencyDisplay,
    } = this.#options;
    const number = Number(value);
    // A BigInt and a decimal string keep all of their digits.
    const exact =
      typeof value !== "object" && /^-?\d+(\.\d+)?$/.test(`${value}`)
        ? value
        : number;
    const parts = Number.isFinite(number)
      ? this.#digits(`${exact}`)
      : [
          Number.isNaN(number)
            ? { type: "nan", value: "NaN" }
            : { type: "infinity", value: "∞" },
        ];
    const zero = !/[1-9∞]/.test(join(parts));
    if (style === "percent") parts.push({ type: "percentSign", value: "%" });
    if (style === "currency") {
      const symbol =
        currencyDisplay !== "code" && SYMBOLS[currency.toUpperCase()];
      if (!symbol && Number.isFinite(number))
        parts.unshift({ type: "literal", value: "\u00a0" });
      parts.unshift({
        type: "currency",
        value: symbol || currency.toUpperCase(),
      });
    }
    if (
      signDisplay === "never" ||
      (zero && (signDisplay === "exceptZero" || signDisplay === "negative"))
    )
      return parts;
    if (number < 0 || Object.is(number, -0))
      parts.unshift({ type: "minusSign", value: "-" });
    else if (signDisplay === "always" || signDisplay === "exceptZero")
      parts.unshift({ type: "plusSign", value: "+" });
    return parts;
  }

  resolvedOptions(): object {
    return { locale: LOCALE, numberingSystem: "latn", ...this.#options };
  }

  /** Rounds the decimal text, so that 1.005 becomes 1.01 as in ICU. */
  #digits(text: string): Part[] {
    const it = this.#options;
    const [, whole, fraction = "", exponent = 0] =
      /(\d+)(?:\.(\d+))?(?:e(.+))?/.exec(text) as string[];
    const digits = BigInt(whole + fraction);
    const scale =
      fraction.length - Number(exponent) - (it.style === "percent" ? 2 : 0);
    const significant =
      it.maximumSignificantDigits ?? (it.minimumSignificantDigits && 21);
    const magnitude = (digits: bigint, scale: number): number =>
      digits ? `${digits}`.length - scale : 1;
    const kept = significant
      ? significant - magnitude(digits, scale)
      : it.maximumFractionDigits;
    const rounded = (shift(digits, kept - scale + 1) + 5n) / 10n;
    const least = significant
      ? (it.minimumSignificantDigits ?? 1) - magnitude(rounded, kept)
      : it.minimumFractionDigits;
    const integer = `${shift(rounded, -kept)}`.padStart(
      it.minimumIntegerDigits ?? 1,
      "0",
    );
    const decimals = (
      kept > 0 ? `${rounded}`.padStart(kept, "0").slice(-kept) : ""
    )
      .replace(/0+$/, "")
      .padEnd(least, "0");
    const groups =
      it.useGrouping === false ? [integer] : integer.split(/(?=(?:...)+$)/);
    const parts = groups
      .flatMap((value) => [
        { type: "group", value: "," },
        { type: "integer", value },
      ])
      .slice(1);
    return decimals
      ? [
          ...parts,
          { type: "decimal", value: "." },
          { type: "fraction", value: decimals },
        ]
      : parts;
  }
}

function shift(digits: bigint, places: number): bigint {
  return places < 0
    ? digits / 10n ** BigInt(-places)
    : digits * 10n ** BigInt(places);
}

function decimalsOf(currency?: string): number {
  if (currency === undefined)
    throw new TypeError("Currency code is required with currency style.");
  if (!/^[a-z]{3}$/i.test(currency))
    throw new RangeError(`Invalid currency code : ${currency}`);
  const decimals = CURRENCIES.findIndex((codes) =>
    codes.includes(currency.toUpperCase()),
  );
  if (decimals < 0) throw unsupported(`The currency ${currency}`);
  return decimals;
}
