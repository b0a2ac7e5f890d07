// `fs.watchFile`.

import EventEmitter from "node:events";
import type * as Fs from "node:fs";
import { resolve } from "node:path";
import { ERR_INVALID_ARG_VALUE } from "__wasm_rquickjs_builtin/internal/errors";
import { validateFunction } from "__wasm_rquickjs_builtin/internal/validators";
import { builtin } from "../builtin.js";
import { text } from "../files.js";

type Stats = Fs.BigIntStats | Fs.Stats;
type Listener = (current: Stats, previous: Stats) => void;

/** Node's default of 5 s would delay the news of an updated ConfigMap. */
const INTERVAL_MS = 1000;
const COMPARED = [
  "ctimeMs",
  "ino",
  "mode",
  "mtimeMs",
  "nlink",
  "size",
] as const;

const watchers = new Map<string, StatWatcher>();

export class StatWatcher extends EventEmitter {
  #timer: NodeJS.Timeout | undefined;

  constructor(
    path: string,
    {
      bigint = false,
      interval = INTERVAL_MS,
      persistent = true,
    }: Fs.WatchFileOptions,
  ) {
    super();
    const absent = zeros(bigint);
    let last = statOf(path, bigint) ?? absent;
    // A file that comes back is compared with what it was before it went.
    let lastFound = last;
    this.#timer = setInterval(() => {
      const current = statOf(path, bigint) ?? absent;
      if (COMPARED.every((key) => current[key] === last[key])) return;
      const previous = lastFound;
      last = current;
      if (current !== absent) lastFound = current;
      this.emit("change", current, previous);
    }, interval);
    if (!persistent) this.unref();
    if (last === absent)
      setImmediate(() => this.#timer && this.emit("change", absent, absent));
  }

  stop(): void {
    if (!this.#timer) return;
    clearInterval(this.#timer);
    this.#timer = undefined;
    process.nextTick(() => this.emit("stop"));
  }

  ref(): this {
    this.#timer?.ref();
    return this;
  }

  unref(): this {
    this.#timer?.unref();
    return this;
  }
}

export function watchFile(
  file: Fs.PathLike,
  options: Fs.WatchFileOptions | Listener,
  listener = options as Listener,
): StatWatcher {
  const path = pathOf(file);
  validateFunction(listener, "listener");
  const watcher = watchers.get(path) ?? new StatWatcher(path, { ...options });
  watchers.set(path, watcher);
  return watcher.on("change", listener);
}

export function unwatchFile(file: Fs.PathLike, listener?: Listener): void {
  const path = pathOf(file);
  const watcher = watchers.get(path);
  if (!watcher) return;
  if (typeof listener === "function") watcher.off("change", listener);
  else watcher.removeAllListeners("change");
  if (watcher.listenerCount("change") > 0) return;
  watcher.stop();
  watchers.delete(path);
}

function pathOf(file: Fs.PathLike): string {
  const path = text(file);
  if (path.includes("\0")) throw new ERR_INVALID_ARG_VALUE("filename", path);
  return resolve(path);
}

/** Takes any error of the system for a missing file, as Node.js does. */
function statOf(path: string, bigint: boolean): Stats | undefined {
  try {
    return builtin<typeof Fs>("node:fs").statSync(path, { bigint });
  } catch (error) {
    if (!(error as NodeJS.ErrnoException).syscall) throw error;
  }
}

/** Returns the statistics of a missing file. */
function zeros(bigint: boolean): Stats {
  const stats = builtin<typeof Fs>("node:fs").statSync("/", { bigint });
  // Each field is a number, a bigint, a boolean or a date.
  for (const [key, value] of Object.entries(stats))
    Reflect.set(
      stats,
      key,
      value instanceof Date ? new Date(0) : value.constructor(0),
    );
  return stats;
}
