// Computes the data that the adapter needs at run time. The Unicode tables come from this Node.js.

import { existsSync, readdirSync } from "node:fs";
import { createRequire, SourceMap } from "node:module";
import { join, resolve } from "node:path";

const CODE_POINTS = 0x110000;

/** Returns the table of runtime/lines.ts. */
export function lines(code: string, mapText: string): object {
  const map = new SourceMap(JSON.parse(mapText));
  const files = new Map<string, number>();
  const runs: number[][] = [];
  code.split("\n").forEach((text, index) => {
    const entry = map.findEntry(index, Math.max(text.search(/\S/), 0));
    const isMapped =
      "originalSource" in entry &&
      entry.originalSource &&
      entry.generatedLine === index;
    const [source, original] = isMapped
      ? [entry.originalSource, entry.originalLine]
      : ["app.js", index];
    const name = join(".dhow/out", source).replace(
      /.*node_modules\//,
      "node_modules/",
    );
    const file = files.get(name) ?? files.size;
    files.set(name, file);
    const [start, lastFile, line] = runs.at(-1) ?? [];
    if (file !== lastFile || original - index !== line - start)
      runs.push([index + 1, file, original + 1]);
  });
  return { files: [...files.keys()], runs };
}

/** Reads every folder of Drizzle's migrations with the project's own version of Drizzle. */
export function migrations(): object {
  const { readMigrationFiles } = createRequire(resolve("package.json"))(
    "drizzle-orm/migrator",
  );
  const find = (folder: string): string[] =>
    existsSync(join(folder, "meta/_journal.json"))
      ? [folder]
      : readdirSync(folder, { withFileTypes: true })
          .filter(
            (it) =>
              it.isDirectory() &&
              !it.name.startsWith(".") &&
              it.name !== "node_modules",
          )
          .flatMap((it) => find(join(folder, it.name)));
  return Object.fromEntries(
    find(".").map((folder) => [
      folder,
      readMigrationFiles({ migrationsFolder: folder }),
    ]),
  );
}

/** Returns the table of runtime/regexp.ts, for the properties that the code names. */
export function properties(code: string): object {
  const table: Record<string, number[]> = {};
  for (const name of new Set(
    Array.from(code.matchAll(/\\[pP]\{([\w=]+)\}/g), (match) => match[1]),
  )) {
    let property: RegExp;
    try {
      property = new RegExp(`\\p{${name}}`, "u");
    } catch {
      // The text need not be in a regular expression. If it is, that expression throws when the program uses it.
      continue;
    }
    const edges: number[] = [];
    for (let point = 0; point <= CODE_POINTS; point++) {
      const holds =
        point < CODE_POINTS && property.test(String.fromCodePoint(point));
      if (holds !== (edges.length % 2 === 1)) edges.push(point);
    }
    table[name] = edges;
  }
  return table;
}

/** Returns the tables of runtime/normalize.ts. */
export function normalization(): object {
  const [canonical, compatible, composed]: Record<string, string>[] = [
    {},
    {},
    {},
  ];
  const ranks: Record<string, number> = {};
  const marks: string[] = [];
  const swaps = (a: string, b: string): boolean =>
    (a + b).normalize("NFD") !== a + b;
  for (let point = 0; point < CODE_POINTS; point++) {
    const whole = String.fromCodePoint(point);
    const [parts, plainParts] = [
      whole.normalize("NFD"),
      whole.normalize("NFKD"),
    ];
    if (plainParts !== parts) compatible[whole] = plainParts;
    // These two marks have the highest and the lowest combining class.
    if (parts === whole && (swaps("\u0345", whole) || swaps(whole, "\u0334")))
      marks.push(whole);
    if (parts === whole || /[\uac00-\ud7a3]/.test(whole)) continue;
    canonical[whole] = parts;
    const first = [...parts];
    const last = first.pop();
    if (whole.normalize("NFC") === whole)
      composed[first.join("").normalize("NFC") + last] = whole;
  }
  marks.sort((a, b) => Number(swaps(a, b)) - Number(swaps(b, a)));
  marks.forEach((mark, index) => {
    ranks[mark] =
      index === 0
        ? 1
        : ranks[marks[index - 1]] + Number(swaps(mark, marks[index - 1]));
  });
  return { canonical, compatible, composed, ranks };
}
