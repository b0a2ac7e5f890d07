// The parts of `perf_hooks` that libraries for metrics and load shedding need at their start.

import { busyTime } from "./process/loop.js";

type Utilization = { idle: number; active: number; utilization?: number };

export function eventLoopUtilization(
  first?: Utilization,
  second?: Utilization,
): Utilization {
  const busy = busyTime();
  const now = { active: busy, idle: Math.max(performance.now() - busy, 0) };
  const [end, start] = first && second ? [first, second] : [now, first];
  const [idle, active] = [
    end.idle - (start?.idle ?? 0),
    end.active - (start?.active ?? 0),
  ];
  return { idle, active, utilization: active / (idle + active) };
}

class Histogram {
  /** Values have three significant digits, which limits their number. */
  #counts = new Map<number, number>();
  exceeds = 0;

  record(value: number | bigint): void {
    const rounded = Number(Number(value).toPrecision(3));
    this.#counts.set(rounded, (this.#counts.get(rounded) ?? 0) + 1);
  }

  reset(): void {
    this.#counts.clear();
  }

  get count(): number {
    return this.#sum(() => 1);
  }

  get min(): number {
    return Math.min(2 ** 63, ...this.#counts.keys());
  }

  get max(): number {
    return Math.max(0, ...this.#counts.keys());
  }

  get mean(): number {
    return this.#sum((value) => value) / this.count;
  }

  get stddev(): number {
    const { mean, count } = this;
    return Math.sqrt(this.#sum((value) => (value - mean) ** 2) / count);
  }

  percentile(percent: number): number {
    let left = (this.count * percent) / 100;
    for (const [value, count] of [...this.#counts].sort(
      (a, b) => a[0] - b[0],
    )) {
      left -= count;
      if (left <= 0) return value;
    }
    return 0;
  }

  #sum(term: (value: number) => number): number {
    return [...this.#counts].reduce(
      (sum, [value, count]) => sum + term(value) * count,
      0,
    );
  }
}

/** Records the nanoseconds between the calls of a timer. */
export function monitorEventLoopDelay({ resolution = 10 } = {}): Histogram {
  const histogram = new Histogram();
  let timer: NodeJS.Timeout | undefined;
  return Object.assign(histogram, {
    enable(): boolean {
      if (timer) return false;
      let last = 0;
      timer = setInterval(() => {
        const now = performance.now();
        if (last) histogram.record((now - last) * 1e6);
        last = now;
      }, resolution).unref();
      return true;
    },
    disable(): boolean {
      const wasEnabled = timer !== undefined;
      clearInterval(timer);
      timer = undefined;
      return wasEnabled;
    },
  });
}

type Entry = { name: string; entryType: string };

const observers = new Set<PerformanceObserver>();

export class PerformanceObserver {
  /** Other types never have entries. As on the web, observing them is no error. */
  static supportedEntryTypes = ["mark", "measure"];
  types: unknown[] = [];
  pending: Entry[] = [];
  callback: (list: object, observer: PerformanceObserver) => void;

  constructor(callback: PerformanceObserver["callback"]) {
    this.callback = callback;
  }

  observe({
    type,
    entryTypes,
  }: {
    type?: string;
    entryTypes?: string[];
  }): void {
    this.types = entryTypes ?? [...this.types, type];
    observers.add(this);
  }

  disconnect(): void {
    observers.delete(this);
    this.pending = [];
  }

  takeRecords(): Entry[] {
    return this.pending.splice(0);
  }
}

export function notify(entry: Entry): void {
  for (const observer of observers)
    if (
      observer.types.includes(entry.entryType) &&
      observer.pending.push(entry) === 1
    )
      setImmediate(deliver, observer);
}

function deliver(observer: PerformanceObserver): void {
  const entries = observer.takeRecords();
  const list = {
    getEntries: () => entries,
    getEntriesByName: (name: string) =>
      entries.filter((it) => it.name === name),
    getEntriesByType: (type: string) =>
      entries.filter((it) => it.entryType === type),
  };
  if (entries.length > 0) observer.callback(list, observer);
}

/** `fetch` calls it. Observers get only marks and measures. */
export function markResourceTiming(): void {}
