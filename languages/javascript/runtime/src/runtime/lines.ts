// Translates the bundle's line numbers for the stacks that the console prints.

import { output } from "../dhow/console.js";

/** A run of lines starts at a line of the bundle, and at a line of a file. */
type Lines = {
  files: string[];
  runs: [start: number, file: number, line: number][];
};

let lines: Lines | undefined;

output.locate = (wanted) => {
  lines ??= JSON.parse($dhowLines()) as Lines;
  const { files, runs } = lines;
  let [low, high] = [0, runs.length];
  while (high - low > 1) {
    const middle = (low + high) >> 1;
    if (runs[middle][0] <= wanted) low = middle;
    else high = middle;
  }
  const [start, file, line] = runs[low];
  return `${files[file]}:${line + wanted - start}`;
};
