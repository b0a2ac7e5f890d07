// The global `Intl`. What it lacks is absent, so that polyfills can add it.

import upstream from "__wasm_rquickjs_builtin/intl";
import { Collator } from "./collator.js";
import { DateTimeFormat } from "./dates.js";
import { checkLocale, checkOptions, supportedLocalesOf } from "./locale.js";
import { NumberFormat } from "./numbers.js";

type Class = new (locales?: unknown, options?: object) => object;

/** Makes a class callable without `new`. */
function published(
  name: string,
  inner: Class,
  check?: (locales: unknown, options: object) => void,
): object {
  function Service(locales?: unknown, options: object = {}): object {
    check?.(locales, options);
    return Reflect.construct(inner, [locales, options], new.target ?? inner);
  }
  Object.defineProperty(inner.prototype, Symbol.toStringTag, {
    value: `Intl.${name}`,
  });
  return Object.assign(
    Object.defineProperty(Service, "name", { value: name }),
    { prototype: inner.prototype, supportedLocalesOf },
  );
}

/** Upstream's classes ignore the locale, and some options. */
function guarded(name: string, values: Record<string, unknown[]>): object {
  return published(name, upstream[name], (locales, options) => {
    checkLocale(locales);
    checkOptions(name, options, values);
  });
}

export { services as Intl };

const services = {
  Collator: published("Collator", Collator),
  DateTimeFormat: published("DateTimeFormat", DateTimeFormat),
  NumberFormat: published("NumberFormat", NumberFormat),
  ListFormat: guarded("ListFormat", {}),
  PluralRules: guarded("PluralRules", {
    minimumFractionDigits: [0],
    maximumFractionDigits: [3],
    minimumSignificantDigits: [],
    maximumSignificantDigits: [],
  }),
  RelativeTimeFormat: guarded("RelativeTimeFormat", {
    style: ["long"],
    numberingSystem: ["latn"],
  }),
  Segmenter: upstream.Segmenter,
};
