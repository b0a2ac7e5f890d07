// A line diff, for reviewing a change before it is saved.

export interface DiffLine {
  kind: "same" | "added" | "removed" | "gap";
  text: string;
}

/** The size of the comparison table above which the changed region is shown as replaced: 16 MB. */
const CELLS_MAX = 4_000_000;
const CONTEXT_LINES = 3;

/** Returns the changed lines with some context, or nothing if the texts are equal. */
export function diff(before: string, after: string): DiffLine[] {
  if (before === after) return [];
  const [a, b] = [lines(before), lines(after)];
  let head = 0;
  while (head < a.length && a[head] === b[head]) head++;
  let tail = 0;
  while (tail < Math.min(a.length, b.length) - head && a.at(-1 - tail) === b.at(-1 - tail)) tail++;
  const changed = align(a.slice(head, a.length - tail), b.slice(head, b.length - tail));
  return fold([...mark("same", a.slice(0, head)), ...changed, ...mark("same", a.slice(a.length - tail))]);
}

function lines(text: string): string[] {
  return text ? text.replace(/\n$/, "").split("\n") : [];
}

function mark(kind: DiffLine["kind"], texts: string[]): DiffLine[] {
  return texts.map((text) => ({ kind, text }));
}

/** Aligns two lists along their longest common subsequence. */
function align(a: string[], b: string[]): DiffLine[] {
  const result: DiffLine[] = [];
  let [i, j] = [0, 0];
  if (a.length * b.length <= CELLS_MAX) {
    const width = b.length + 1;
    const table = new Uint32Array((a.length + 1) * width);
    const common = (x: number, y: number): number => table[x * width + y] ?? 0;
    for (let x = a.length - 1; x >= 0; x--) {
      for (let y = b.length - 1; y >= 0; y--) {
        table[x * width + y] = a[x] === b[y] ? common(x + 1, y + 1) + 1 : Math.max(common(x + 1, y), common(x, y + 1));
      }
    }
    while (i < a.length && j < b.length) {
      const kind = a[i] === b[j] ? "same" : common(i + 1, j) >= common(i, j + 1) ? "removed" : "added";
      result.push({ kind, text: (kind === "added" ? b[j] : a[i]) ?? "" });
      if (kind !== "added") i++;
      if (kind !== "removed") j++;
    }
  }
  return [...result, ...mark("removed", a.slice(i)), ...mark("added", b.slice(j))];
}

function fold(all: DiffLine[]): DiffLine[] {
  const result: DiffLine[] = [];
  all.forEach((line, index) => {
    const nearby = all.slice(Math.max(0, index - CONTEXT_LINES), index + CONTEXT_LINES + 1);
    if (nearby.some(({ kind }) => kind !== "same")) result.push(line);
    else if (result.at(-1)?.kind !== "gap") result.push({ kind: "gap", text: "" });
  });
  return result;
}
