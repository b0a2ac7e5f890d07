// Makes the console print errors with their stacks, properties and causes. The engine prints only a message.

/** How far errors are followed through causes, arrays and objects. It also ends a cycle of causes. */
const DEPTH_MAX = 5;

export const output = {
  isMuted: false,
  /** Returns the source position of a line of the bundle. */
  locate: (_line: number): string | undefined => undefined,
};

for (const name of ["debug", "error", "info", "log", "warn"] as const) {
  const print = console[name].bind(console);
  console[name] = (...values: unknown[]): void => {
    if (!output.isMuted) print(...values.map((value) => expand(value, [])));
  };
}

/** Returns a line for each frame of an error's stack. */
export function framesOf({ stack }: Error): string[] {
  const frames = `${stack ?? ""}`.matchAll(/^(.*?)@(.*):(\d+):\d+$/gm);
  return Array.from(frames, ([, path, file, line]) => {
    // The engine prefixes a function's name with those around it, and writes `<` for none.
    const name = /[^/<*]*$/
      .exec(path)?.[0]
      .replace(/^(entry|command\d+)_default$/, "");
    const place =
      (file.endsWith("app.js") && output.locate(Number(line))) ||
      `${file}:${line}`;
    return name ? `${name} (${place})` : place;
  });
}

/** Replaces errors with their text. A value without errors is returned itself. */
function expand(value: unknown, parents: object[]): unknown {
  if (typeof value !== "object" || value === null) return value;
  if (value instanceof Error) return describe(value, 0);
  const isArray = Array.isArray(value);
  if (
    parents.length >= DEPTH_MAX ||
    parents.includes(value) ||
    !(isArray || value.constructor === Object)
  )
    return value;
  let copy: object | undefined;
  for (const [key, item] of Object.entries(value)) {
    const expanded = expand(item, [...parents, value]);
    if (Object.is(expanded, item)) continue;
    copy ??= isArray ? [...value] : { ...value };
    Reflect.set(copy, key, expanded);
  }
  return copy ?? value;
}

function describe(error: Error, depth: number): string {
  if (depth >= DEPTH_MAX) return `${error}`;
  const lines = [
    `${error}`,
    ...framesOf(error).map((frame) => `    at ${frame}`),
  ];
  for (const [key, value] of Object.entries(error)) {
    const isShown = ["string", "number", "boolean"].includes(typeof value);
    if (isShown && !["name", "message", "stack", "cause"].includes(key))
      lines.push(`  ${key}: ${value}`);
  }
  for (const cause of [
    error.cause,
    ...(error instanceof AggregateError ? error.errors : []),
  ]) {
    if (cause !== undefined)
      lines.push(
        `Caused by: ${cause instanceof Error ? describe(cause, depth + 1) : textOf(cause)}`,
      );
  }
  return lines.join("\n");
}

function textOf(value: unknown): string {
  try {
    return JSON.stringify(value) ?? String(value);
  } catch {
    return `a value of the type ${typeof value}`;
  }
}
