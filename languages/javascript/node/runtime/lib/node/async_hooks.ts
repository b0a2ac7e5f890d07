// `node:async_hooks`, over the context that the engine carries through promise jobs.

import {
  validateFunction,
  validateString,
} from "__wasm_rquickjs_builtin/internal/validators";
import { type Context, getContext, setContext } from "../native/engine.js";
import type { Callback } from "../process/ticks.js";
import { refused } from "../unsupported.js";

const HINT = "use AsyncLocalStorage";

let lastId = 1;

export class AsyncLocalStorage {
  /** A new key hides the values in all existing contexts. */
  #key = {};

  static bind(callback: Callback): Callback {
    return AsyncResource.bind(callback);
  }

  static snapshot(): (callback: Callback, ...args: unknown[]) => unknown {
    const context = getContext();
    return (callback, ...args) => within(context, callback, undefined, args);
  }

  getStore(): unknown {
    return getContext()?.get(this.#key);
  }

  enterWith(store: unknown): void {
    setContext(new Map(getContext()).set(this.#key, store));
  }

  run(store: unknown, callback: Callback, ...args: unknown[]): unknown {
    const outer = this.getStore();
    this.enterWith(store);
    try {
      return callback(...args);
    } finally {
      this.enterWith(outer);
    }
  }

  exit(callback: Callback, ...args: unknown[]): unknown {
    return this.run(undefined, callback, ...args);
  }

  disable(): void {
    this.#key = {};
  }
}

export class AsyncResource {
  #context = getContext();
  #id = ++lastId;

  constructor(type: string) {
    validateString(type, "type");
  }

  static bind(callback: Callback, type?: string, receiver?: unknown): Callback {
    return new AsyncResource(type ?? "bound").bind(callback, receiver);
  }

  runInAsyncScope(
    callback: Callback,
    receiver?: unknown,
    ...args: unknown[]
  ): unknown {
    return within(this.#context, callback, receiver, args);
  }

  bind(callback: Callback, receiver?: unknown): Callback {
    validateFunction(callback, "fn");
    const resource = this;
    function bound(this: unknown, ...args: unknown[]): unknown {
      return resource.runInAsyncScope(
        callback,
        receiver === undefined ? this : receiver,
        ...args,
      );
    }
    return Object.defineProperty(bound, "length", { value: callback.length });
  }

  asyncId(): number {
    return this.#id;
  }

  triggerAsyncId(): number {
    return triggerAsyncId();
  }

  emitDestroy(): this {
    return this;
  }
}

/** Libraries create hooks that they never enable. */
export function createHook(): object {
  const hook = {
    enable: refused("async_hooks.createHook", HINT),
    disable: () => hook,
  };
  return hook;
}

export const executionAsyncId = refused("async_hooks.executionAsyncId", HINT);
export const executionAsyncResource = refused(
  "async_hooks.executionAsyncResource",
  HINT,
);
export const triggerAsyncId = refused("async_hooks.triggerAsyncId", HINT);

function within(
  context: Context,
  callback: Callback,
  receiver: unknown,
  args: unknown[],
): unknown {
  const outer = getContext();
  setContext(context);
  try {
    return Reflect.apply(callback, receiver, args);
  } finally {
    setContext(outer);
  }
}

export default {
  AsyncLocalStorage,
  AsyncResource,
  createHook,
  executionAsyncId,
  executionAsyncResource,
  triggerAsyncId,
};
