// Finds rejected promises without a handler, which the engine does not report. Otherwise a command that ends with
// `main()` would succeed although `main` threw. The build turns a command's async functions into `new Promise`.
//
// That would double the time of a request with middleware, and cut its stacks. So in a handler, the build instead passes
// the results that the project's own code discards to `$discard`.

import { hooks, startTimer } from "../dhow/loop.js";

export function $discard(result: unknown): void {
  if (result instanceof Promise) result.catch(hooks.uncaught);
}

/** Wraps a callback whose caller probably discards the result. */
export function $discarding(callback: unknown): unknown {
  if (typeof callback !== "function") return callback;
  return function (this: unknown, ...values: unknown[]) {
    const result = callback.apply(this, values);
    $discard(result);
    return result;
  };
}

export function trackRejections(onUnhandled: (error: unknown) => void): void {
  const Native = Promise;
  const { then } = Native.prototype;
  const handled = new WeakSet<object>();
  const track = (promise: Promise<unknown>): Promise<unknown> => {
    then.call(promise, undefined, (error) => {
      if (!handled.has(promise))
        startTimer(() => handled.has(promise) || onUnhandled(error), 0, "once");
    });
    return promise;
  };
  const Tracked = new Proxy(Native, {
    construct: (target, values, subclass) =>
      track(Reflect.construct(target, values, subclass)),
  });
  // `track` itself derives a promise, which must not be tracked in turn.
  Object.defineProperty(Native, Symbol.species, { value: Native });
  // `await` calls `then` only if the promise's constructor is not the engine's own.
  Native.prototype.constructor = Tracked;
  Reflect.set(
    Native.prototype,
    "then",
    function (this: Promise<unknown>, ...handlers: []) {
      handled.add(this);
      return track(then.apply(this, handlers));
    },
  );
  const send = fetch;
  Object.assign(globalThis, {
    Promise: Tracked,
    fetch: (...values: Parameters<typeof fetch>) => track(send(...values)),
  });
}
