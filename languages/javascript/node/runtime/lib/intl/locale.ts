// The runtime has the data of one locale. Whatever needs other data throws.

import { unsupported } from "../unsupported.js";

export type Part = { type: string; value: string };

export const LOCALE = "en-US";

/** Node.js takes a name that is no language, such as `default`, for the default locale. */
const SUPPORTED = /^(en(-US)?(-u(-ca-gregory|-nu-latn)+)?|und|[a-z]{5,8})$/i;

export function checkLocale(locales: unknown): void {
  const [first = LOCALE] = [locales].flat();
  if (!SUPPORTED.test(`${first}`))
    throw unsupported(
      `The locale ${first}`,
      `it has only ${LOCALE}; the @formatjs packages add others`,
    );
}

export function supportedLocalesOf(locales: unknown = []): string[] {
  return [locales]
    .flat()
    .map(String)
    .filter((it) => /^en\b/i.test(it) && SUPPORTED.test(it));
}

/** Refuses an option that has none of the listed values. */
export function checkOptions(
  what: string,
  options: object,
  values: Record<string, unknown[]>,
): void {
  for (const name in values) {
    const value = Reflect.get(options, name);
    if (value !== undefined && !values[name].includes(value))
      throw unsupported(`Intl.${what} with \`${name}: ${value}\``);
  }
}

export function join(parts: Part[]): string {
  return parts.map((part) => part.value).join("");
}
