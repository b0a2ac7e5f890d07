// The methods of the language that depend on a locale. The engine's own ignore it.

import { own } from "../builtin.js";
import { unsupported } from "../unsupported.js";

for (const kind of ["", "Date", "Time"] as const)
  Date.prototype[`toLocale${kind}String`] = function (
    this: Date,
    locales?: unknown,
    options?: object,
  ): string {
    return own<typeof import("./dates.js")>("intl/dates").formatDate(
      this,
      kind,
      locales,
      options,
    );
  };

for (const { prototype } of [Number, BigInt])
  Object.defineProperty(prototype, "toLocaleString", {
    configurable: true,
    writable: true,
    value(this: number | bigint, locales?: unknown, options?: object): string {
      const { NumberFormat } =
        own<typeof import("./numbers.js")>("intl/numbers");
      return new NumberFormat(locales, options).format(this.valueOf());
    },
  });

Array.prototype.toLocaleString = function (
  this: number[],
  locales?: string | string[],
  options?: object,
): string {
  return Array.from(this, (item) =>
    item?.toLocaleString(locales, options),
  ).join();
};

String.prototype.localeCompare = function (
  this: string,
  other: string,
  locales?: unknown,
  options?: object,
): number {
  const { Collator, compare } =
    own<typeof import("./collator.js")>("intl/collator");
  return locales || options
    ? new Collator(locales, options).compare(this, other)
    : compare(`${this}`, `${other}`, {});
};

for (const kind of ["LowerCase", "UpperCase"] as const)
  String.prototype[`toLocale${kind}`] = function (
    this: string,
    locales?: unknown,
  ): string {
    // Only these languages have rules of their own.
    if (/^(az|el|hy|lt|tr)\b/i.test(`${locales}`))
      throw unsupported(`toLocale${kind} for the locale ${locales}`);
    return `${this}`[`to${kind}`]();
  };
