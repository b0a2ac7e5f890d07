// Timers, waits for I/O, and the lifetime of a request. The engine cannot wait for the adapter's I/O, so the adapter
// does all the waiting, including that for timers.

import { subscribeDuration } from "wasi:clocks/monotonic-clock@0.2.10";
import { type Pollable, poll } from "wasi:io/poll@0.2.10";
import { drop, forgetArguments, freeArguments } from "./bindings.js";

type Timer = {
  due: number;
  run: () => void;
  period?: number;
  isBackground?: boolean;
};
type Source = { subscribe(): Pollable };

const afterMicrotasks = globalThis.setTimeout;
const timers = new Map<number, Timer>();
const waits = new Map<Source, { pollable: Pollable; wake: () => void }>();
let lastTimer = 0;
let isServing = false;
let isScheduled = false;
let hasWarned = false;
let onIdle: (() => void) | undefined;
let awaitsTimers = false;

/** Functions that release what the current request has left open. */
export const cleanups = new Set<() => void>();

export const hooks = {
  /** Learns that top-level code needs something that the build lacks. */
  refused(_what: string): void {},
  /** Receives the error of a timer's callback. */
  uncaught: report,
};

export function report(error: unknown): void {
  console.error(error);
}

export function requireRequest(what: string): void {
  if (isServing) return;
  hooks.refused(what);
  throw new Error(
    `${what} is not available in top-level code, which runs during the build`,
  );
}

export function beginRequest(): void {
  isServing = true;
  forgetArguments();
  if (timers.size > 0) {
    const now = performance.now();
    while (runTimer(now));
    schedule();
  }
}

/** Returns a promise for the end of the I/O that the request has started, if there may be any. */
export function remainingWork(): Promise<void> | undefined {
  if (waits.size + cleanups.size + timers.size === 0) return;
  return idle({ timers: false });
}

/** Waits until no I/O is pending, and optionally no timer. Only the latest call's promise resolves. */
export function idle(including: { timers: boolean }): Promise<void> {
  awaitsTimers = including.timers;
  schedule();
  return new Promise((resolve) => {
    onIdle = resolve;
  });
}

export function endRequest(): void {
  if (cleanups.size > 0) {
    for (const cleanup of cleanups) cleanup();
    cleanups.clear();
  }
  if (timers.size > 0 && !hasWarned && hasForegroundTimer()) {
    hasWarned = true;
    console.warn(
      "a timer outlived its request, and may run late or never: clear it, or use `waitUntil`",
    );
  }
}

/** Waits until a stream or future is ready, or until it is closed with `close`. */
export function ready(source: Source): Promise<void> {
  schedule();
  return new Promise((wake) =>
    waits.set(source, { pollable: source.subscribe(), wake }),
  );
}

export function close(source: Source): void {
  endWait(source);
  drop(source);
}

export function startTimer(
  run: () => void,
  delay: unknown,
  kind: "once" | "repeat" | "background",
): number {
  requireRequest("a timer");
  const ms = Math.max(Number(delay) | 0, 0);
  const period = kind === "repeat" ? Math.max(ms, 1) : undefined;
  timers.set(++lastTimer, {
    due: performance.now() + ms,
    run,
    period,
    isBackground: kind === "background",
  });
  schedule();
  return lastTimer;
}

export function stopTimer(id: number): void {
  timers.delete(id);
}

function hasForegroundTimer(): boolean {
  return [...timers.values()].some((timer) => !timer.isBackground);
}

function endWait(source: Source): void {
  const wait = waits.get(source);
  waits.delete(source);
  drop(wait?.pollable);
  wait?.wake();
}

function schedule(): void {
  if (!isScheduled) afterMicrotasks(turn, 0);
  isScheduled = true;
}

function turn(): void {
  isScheduled = false;
  const delay = (nextTimer()?.[1].due ?? Infinity) - performance.now();
  if (waits.size === 0 && onIdle && !(awaitsTimers && hasForegroundTimer())) {
    onIdle();
    onIdle = undefined;
    // The request may go on, and wait for a background timer.
    if (awaitsTimers) schedule();
    return;
  }
  if (waits.size + timers.size === 0) return;
  const sources = [...waits.keys()];
  const pollables = [...waits.values()].map((wait) => wait.pollable);
  const alarm =
    timers.size > 0
      ? subscribeDuration(BigInt(Math.ceil(Math.max(delay, 0) * 1e6)))
      : undefined;
  for (const index of poll(alarm ? [...pollables, alarm] : pollables)) {
    if (index < sources.length) endWait(sources[index]);
  }
  drop(alarm);
  freeArguments();
  runTimer(performance.now());
  schedule();
}

function nextTimer(): [number, Timer] | undefined {
  let next: [number, Timer] | undefined;
  for (const entry of timers)
    if (!next || entry[1].due < next[1].due) next = entry;
  return next;
}

/** Runs the first timer that was due before `now`, if there is one. */
function runTimer(now: number): boolean {
  const next = nextTimer();
  if (!next || next[1].due >= now) return false;
  const [id, timer] = next;
  if (timer.period) timer.due = now + timer.period;
  else timers.delete(id);
  try {
    // The engine does not report unhandled rejections.
    const result: unknown = timer.run();
    if (result instanceof Promise) result.catch(hooks.uncaught);
  } catch (error) {
    hooks.uncaught(error);
  }
  return true;
}
