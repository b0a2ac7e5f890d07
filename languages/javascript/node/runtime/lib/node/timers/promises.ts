// `node:timers/promises`.

import type { TimerOptions } from "node:timers";
import { AbortError } from "__wasm_rquickjs_builtin/internal/errors";
import { validateAbortSignal } from "__wasm_rquickjs_builtin/internal/validators";
import * as timers from "../../process/timers.js";

type Timer = Disposable & { unref(): void };

export function setTimeout(
  delay?: number,
  value?: unknown,
  options: TimerOptions = {},
): Promise<unknown> {
  return wait((done) => timers.setTimeout(done, delay, value), options);
}

export function setImmediate(
  value?: unknown,
  options: TimerOptions = {},
): Promise<unknown> {
  return wait((done) => timers.setImmediate(done, value), options);
}

/** A consumer that was slow gets the missed values at once. */
export async function* setInterval(
  delay?: number,
  value?: unknown,
  options: TimerOptions = {},
): AsyncGenerator {
  let missed = 0;
  let wake = (): void => {};
  const interval = timers.setInterval(() => {
    missed++;
    wake();
  }, delay);
  try {
    for (;;) {
      await wait((done) => {
        wake = done;
        return interval;
      }, options);
      for (; missed > 0; missed--) yield value;
    }
  } finally {
    interval.close();
  }
}

export const scheduler = {
  wait: (delay?: number, options?: TimerOptions) =>
    setTimeout(delay, undefined, options),
  yield: () => setImmediate(),
};

function wait(
  start: (done: (value?: unknown) => void) => Timer,
  { signal, ref }: TimerOptions,
): Promise<unknown> {
  return new Promise((resolve, reject) => {
    validateAbortSignal(signal, "options.signal");
    const timer = start((value) => {
      signal?.removeEventListener("abort", abort);
      resolve(value);
    });
    function abort(): void {
      timer[Symbol.dispose]();
      reject(new AbortError(signal?.reason));
    }
    if (ref === false) timer.unref();
    if (signal?.aborted) abort();
    else signal?.addEventListener("abort", abort, { once: true });
  });
}

export default { setTimeout, setImmediate, setInterval, scheduler };
