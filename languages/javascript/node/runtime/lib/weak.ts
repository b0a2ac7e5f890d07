// A `WeakRef` must keep its target during the current job. The engine frees it with its last other reference.

import { setImmediate } from "node:timers";

const kept = new Set<unknown>();

export class KeepingRef<T extends WeakKey> extends WeakRef<T> {
  constructor(target: T) {
    super(keep(target));
  }

  deref(): T | undefined {
    return keep(super.deref());
  }
}

function keep<T>(target: T): T {
  if (kept.size === 0) setImmediate(() => kept.clear()).unref();
  kept.add(target);
  return target;
}
