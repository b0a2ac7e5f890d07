// Timeouts and immediates.

import { validateFunction } from "__wasm_rquickjs_builtin/internal/validators";
import { getContext, now } from "../native/engine.js";
import { Heap } from "./heap.js";
import { type Callback, runCallback } from "./ticks.js";

const DELAY_MAX = 2 ** 31 - 1;

const timeouts = new Heap<Timeout>();
/** The timeouts that the program has converted to a number. */
const numbered = new Map<number, Timeout>();
let lastNumber = 0;
let immediates: Immediate[] = [];

/** The pending timers that keep the program running. */
export const referenced = new Set<Timer>();

class Timer {
  _destroyed = false;
  _hasRef = true;
  _context = getContext();

  ref(): this {
    this._hasRef = true;
    if (!this._destroyed) referenced.add(this);
    return this;
  }

  unref(): this {
    this._hasRef = false;
    referenced.delete(this);
    return this;
  }

  hasRef(): boolean {
    return this._hasRef;
  }
}

class Timeout extends Timer {
  _due = 0;
  _sequence = 0;
  _position = -1;
  _number = 0;
  _idleTimeout: number;
  _repeat: number | null = null;
  _onTimeout: Callback | null;
  _timerArgs: unknown[];

  constructor(callback: Callback, delay: number, args: unknown[]) {
    super();
    validateFunction(callback, "callback");
    if (delay > DELAY_MAX)
      process.emitWarning(
        `${delay} does not fit into a 32-bit signed integer.\nTimeout duration was set to 1.`,
        "TimeoutOverflowWarning",
      );
    this._idleTimeout =
      delay >= 1 && delay <= DELAY_MAX ? Math.trunc(delay) : 1;
    this._onTimeout = callback;
    this._timerArgs = args;
    this.refresh();
  }

  refresh(): this {
    if (!this._onTimeout) return this;
    this._destroyed = false;
    if (this._hasRef) referenced.add(this);
    if (this._number) numbered.set(this._number, this);
    timeouts.set(this, now() + this._idleTimeout);
    return this;
  }

  close(): this {
    this._onTimeout = null;
    this._idleTimeout = -1;
    this._context = undefined;
    retire(this);
    return this;
  }

  [Symbol.toPrimitive](): number {
    this._number ||= ++lastNumber;
    if (!this._destroyed) numbered.set(this._number, this);
    return this._number;
  }

  [Symbol.dispose](): void {
    this.close();
  }
}

class Immediate extends Timer {
  _onImmediate: Callback;
  _argv: unknown[];

  constructor(callback: Callback, args: unknown[]) {
    super();
    validateFunction(callback, "callback");
    this._onImmediate = callback;
    this._argv = args;
    immediates.push(this.ref());
  }

  [Symbol.dispose](): void {
    clearImmediate(this);
  }
}

export function setTimeout(
  callback: Callback,
  delay?: number,
  ...args: unknown[]
): Timeout {
  return new Timeout(callback, Number(delay), args);
}

export function setInterval(
  callback: Callback,
  delay?: number,
  ...args: unknown[]
): Timeout {
  const timeout = new Timeout(callback, Number(delay), args);
  timeout._repeat = timeout._idleTimeout;
  return timeout;
}

export function setImmediate(
  callback: Callback,
  ...args: unknown[]
): Immediate {
  return new Immediate(callback, args);
}

export function clearTimeout(timeout: unknown): void {
  if (timeout instanceof Timeout) timeout.close();
  else if (typeof timeout === "number" || typeof timeout === "string")
    numbered.get(+timeout)?.close();
}

export const clearInterval = clearTimeout;

export function clearImmediate(immediate: unknown): void {
  if (immediate instanceof Immediate) immediate.unref()._destroyed = true;
}

for (const name of ["setTimeout", "setImmediate"] as const)
  Object.defineProperty(
    { setTimeout, setImmediate }[name],
    Symbol.for("nodejs.util.promisify.custom"),
    {
      get: () => process.getBuiltinModule("node:timers/promises")[name],
    },
  );

/** Those that the callbacks add wait for the next turn. */
export function runImmediates(): void {
  if (immediates.length === 0) return;
  const batch = immediates;
  immediates = [];
  for (const immediate of batch) {
    if (immediate._destroyed) continue;
    clearImmediate(immediate);
    runCallback(
      immediate._onImmediate,
      immediate,
      immediate._argv,
      immediate._context,
    );
  }
}

export function runTimeouts(time: number): void {
  for (
    let timeout = timeouts.first;
    timeout && timeout._due <= time;
    timeout = timeouts.first
  ) {
    if (timeout._repeat && timeout._onTimeout) timeout.refresh();
    else retire(timeout);
    if (timeout._onTimeout)
      runCallback(
        timeout._onTimeout,
        timeout,
        timeout._timerArgs,
        timeout._context,
      );
  }
}

export function nextDue(): number | undefined {
  return immediates.length > 0 ? 0 : timeouts.first?._due;
}

function retire(timeout: Timeout): void {
  timeout._destroyed = true;
  timeouts.delete(timeout);
  referenced.delete(timeout);
  if (timeout._number) numbered.delete(timeout._number);
}
