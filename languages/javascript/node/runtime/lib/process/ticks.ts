// Runs callbacks, and after each one the ticks and promise jobs that it left.

import { validateFunction } from "__wasm_rquickjs_builtin/internal/validators";
import {
  type Context,
  getContext,
  runJobs,
  setContext,
} from "../native/engine.js";
import { uncaught } from "./exit.js";

export type Callback = (...args: unknown[]) => unknown;

/** Reports unhandled rejections, and returns their number. */
declare function __wasm_rquickjs_unhandled_rejection_checkpoint(): number;

const { apply } = Reflect;
const queueJob = globalThis.queueMicrotask;

let ticks: [Callback, unknown[], Context][] = [];

export function nextTick(callback: Callback, ...args: unknown[]): void {
  if (typeof callback !== "function") validateFunction(callback, "callback");
  ticks.push([callback, args, getContext()]);
}

/** The scheduler of native functions runs jobs too, and would ignore the error. */
export function queueMicrotask(callback: () => void): void {
  validateFunction(callback, "callback");
  queueJob(() => {
    try {
      callback();
    } catch (error) {
      uncaught(error);
    }
  });
}

export function runCallback(
  callback: Callback,
  receiver: unknown,
  args: unknown[],
  context: Context,
): void {
  setContext(context);
  try {
    apply(callback, receiver, args);
  } catch (error) {
    uncaught(error);
  }
  drain();
}

/** Returns whether a tick or a listener for rejections ran. */
export function drain(): boolean {
  for (let ran = false; ; ran = true) {
    while (ticks.length > 0) {
      ran = true;
      const batch = ticks;
      ticks = [];
      for (let index = 0; index < batch.length; index++) {
        const tick = batch[index];
        setContext(tick[2]);
        try {
          apply(tick[0], undefined, tick[1]);
        } catch (error) {
          uncaught(error);
        }
      }
    }
    setContext(undefined);
    try {
      runJobs();
      if (
        ticks.length === 0 &&
        __wasm_rquickjs_unhandled_rejection_checkpoint() === 0
      )
        return ran;
    } catch (error) {
      uncaught(error);
    }
  }
}
