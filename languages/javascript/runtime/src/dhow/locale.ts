// The engine has no locale data, and its methods ignore locales and time zones. These throw instead.

/** ASCII without capitals and most control characters, in the order of Unicode's default collation. */
const ORDER =
  "\t\n\v\f\r _-,;:!?.'\"()[]{}@*/\\&#%`^+<=>|~$0123456789abcdefghijklmnopqrstuvwxyz";

function refuse(what: string): never {
  throw new Error(
    `${what} needs locale data, which this JavaScript engine lacks`,
  );
}

for (const { prototype } of [Number, BigInt, Date])
  prototype.toLocaleString = () => refuse("toLocaleString");
Date.prototype.toLocaleDateString = () => refuse("toLocaleDateString");
Date.prototype.toLocaleTimeString = () => refuse("toLocaleTimeString");

for (const kind of ["LowerCase", "UpperCase"] as const) {
  String.prototype[`toLocale${kind}`] = function (
    this: string,
    locales?: unknown,
  ): string {
    // Only these languages have rules of their own.
    return /^(az|el|hy|lt|tr)\b/i.test(`${locales}`)
      ? refuse(`toLocale${kind}`)
      : this[`to${kind}`]();
  };
}

// Libraries sort identifiers with it, so it works for ASCII in English.
String.prototype.localeCompare = function (
  this: string,
  other: string,
  locales: unknown = "en",
  options?: object,
): number {
  const [a, b] = [`${this}`, `${other}`];
  if (
    options ||
    !/^en(-[A-Z]{2})?$/.test(`${locales}`) ||
    /[^\t-\r -~]/.test(a + b)
  )
    refuse("localeCompare beyond plain ASCII");
  for (let index = 0; index < a.length && index < b.length; index++) {
    const difference =
      ORDER.indexOf(a[index].toLowerCase()) -
      ORDER.indexOf(b[index].toLowerCase());
    if (difference !== 0) return Math.sign(difference);
  }
  // Lower case comes first.
  return Math.sign(a.length - b.length) || Number(a < b) - Number(a > b);
};

export {};
