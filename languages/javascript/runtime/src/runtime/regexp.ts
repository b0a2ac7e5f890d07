// Replaces `\p{…}` in regular expressions with ranges of characters. The engine has no Unicode properties.

/** For each property that the program names, the code points at which it begins and ends to hold. */
let properties: Record<string, number[]> | undefined;
const classes = new Map<string, string>();
const patterns = new Map<string, string>();

/** Bounds the cache of translated patterns, which a program may build from its input. A full cache is emptied. */
const PATTERNS_MAX = 128;

/** The build substitutes this for `RegExp` in calls, and for literals with properties. It must work with `new`. */
export function $RegEx(pattern: string | RegExp, flags?: string): RegExp {
  const mayHaveProperties =
    typeof pattern === "string" &&
    /[uv]/.test(flags ?? "") &&
    /\\[pP]\{/.test(pattern);
  return new RegExp(
    mayHaveProperties ? translate(pattern, `${flags}`.includes("v")) : pattern,
    flags,
  );
}

function translate(pattern: string, hasNestedClasses: boolean): string {
  const key = `${hasNestedClasses}${pattern}`;
  let result = patterns.get(key);
  if (result) return result;
  let isInClass = false;
  result = pattern.replace(/\\[pP]\{[^}]*\}|\\.|[[\]]/gs, (token) => {
    if (token.length === 1) isInClass = token === "[" && !hasNestedClasses;
    if (token.length <= 2) return token;
    return isInClass ? rangesOf(token) : `[${rangesOf(token)}]`;
  });
  if (patterns.size >= PATTERNS_MAX) patterns.clear();
  patterns.set(key, result);
  return result;
}

function rangesOf(token: string): string {
  let ranges = classes.get(token);
  if (ranges !== undefined) return ranges;
  properties ??= JSON.parse($dhowProperties()) as Record<string, number[]>;
  const name = token.slice(3, -1);
  if (!Object.hasOwn(properties, name))
    throw new SyntaxError(
      `\`${token}\` is invalid, is a property of strings, or does not appear in the program's source`,
    );
  const edges =
    token[1] === "p" ? properties[name] : [0, ...properties[name], 0x110000];
  ranges = "";
  for (let at = 0; at < edges.length; at += 2) {
    if (edges[at] < edges[at + 1])
      ranges += `\\u{${edges[at].toString(16)}}-\\u{${(edges[at + 1] - 1).toString(16)}}`;
  }
  classes.set(token, ranges);
  return ranges;
}
