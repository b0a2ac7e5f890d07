// The turns of the event loop. `src/event_loop.rs` waits between them.

import { getContext, now } from "../native/engine.js";
import { exit, reallyExit } from "./exit.js";
import { drain, runCallback } from "./ticks.js";
import { nextDue, referenced, runImmediates, runTimeouts } from "./timers.js";

/** WASI cannot wait for nothing. */
const WAIT_MS_MAX = 86_400_000;

const handles = new Map<number, Handle>();
const alive = new Set<Handle>();
let lastId = 0;

/** Whether the program has had nothing to wait for since `beforeExit`. */
let isEnding = false;
let busySince = now();
let busyMs = 0;

export const hooks = {
  /** Runs before a program exits because its work is done. */
  onEnd: (): void => {},
};

/** Receives the events of each native `Watch` that has its id. */
export class Handle {
  readonly id: number;
  callback: () => void;
  context = getContext();

  constructor(callback: () => void) {
    do lastId = (lastId % 0x7fffffff) + 1;
    while (handles.has(lastId));
    this.id = lastId;
    this.callback = callback;
    handles.set(this.id, this);
  }

  keepAlive(on: boolean): void {
    if (on && handles.has(this.id)) alive.add(this);
    else alive.delete(this);
  }

  close(): void {
    handles.delete(this.id);
    alive.delete(this);
  }
}

export function turn(ready: number[]): void {
  busySince ||= now();
  for (let index = 0; index < ready.length; index++) {
    const handle = handles.get(ready[index]);
    if (handle) runCallback(handle.callback, handle, [], handle.context);
  }
  runImmediates();
  runTimeouts(now());
}

/** Returns when the next turn is due, or 0 for at once. Exits if nothing is left to wait for. */
export function nextTurn(hasFutures: boolean): number {
  // A tick may have started a future.
  if (drain()) return 0;
  if (hasFutures || isReferenced()) {
    isEnding = false;
    const time = now();
    busyMs += time - busySince;
    busySince = 0;
    return nextDue() ?? time + WAIT_MS_MAX;
  }
  if (isEnding) {
    hooks.onEnd();
    runCallback(() => exit(), undefined, [], undefined);
    reallyExit(Number(process.exitCode ?? 0));
  }
  runCallback(
    () => process.emit("beforeExit", Number(process.exitCode ?? 0)),
    undefined,
    [],
    undefined,
  );
  isEnding = !isReferenced();
  return 0;
}

/** Returns the milliseconds that were not spent between turns. */
export function busyTime(): number {
  return busyMs + now() - busySince;
}

export function getActiveResourcesInfo(): string[] {
  return [...alive, ...referenced].map((resource) => resource.constructor.name);
}

function isReferenced(): boolean {
  return alive.size + referenced.size > 0;
}
