// The watcher of `fs.watch`. WASI has no notifications, so it compares what it finds with what it found before.

import EventEmitter from "node:events";
import { basename, resolve } from "node:path";
import { fs_readdir } from "__wasm_rquickjs_builtin/fs_native";
import { stat } from "../native/files.js";

type Entry = { inode: number; isFile: boolean; version: string };
/** By the path below the watched one, which itself has the empty name. */
type Entries = Map<string, Entry>;

/** Polling that many files takes a fraction of a second. Beyond it, `watch` throws, as on Linux. */
const WATCHES_MAX = 1024;
const [PAUSE_MS, PAUSE_MS_MAX] = [200, 1000];
/** Within those bounds, the pause is that many times as long as the last poll, to leave time for the program. */
const PAUSE_FACTOR = 4;
const [KIND, DIRECTORY, FILE] = [0o170000, 0o40000, 0o100000];

const watchers = new Set<FSWatcher>();
const referenced = new Set<FSWatcher>();
let timer: NodeJS.Timeout | undefined;

export class FSWatcher extends EventEmitter {
  #path = "";
  #isRecursive = false;
  #encoding: BufferEncoding | "buffer" = "utf8";
  #entries: Entries = new Map();

  /** Upstream's `watch` calls it. */
  _start(
    path: string,
    isRecursive: boolean,
    encoding?: BufferEncoding | "buffer",
  ): void {
    if (watchers.size >= WATCHES_MAX) throw exhausted(path);
    this.#path = resolve(path);
    this.#isRecursive = isRecursive;
    this.#encoding = encoding ?? "utf8";
    this.#entries = this.#scan();
    watchers.add(this);
    timer ??= setTimeout(FSWatcher.#pollAll, PAUSE_MS);
    this.ref();
  }

  close(): void {
    if (!watchers.delete(this)) return;
    this.unref();
    process.nextTick(() => this.emit("close"));
  }

  ref(): this {
    if (watchers.has(this)) referenced.add(this);
    return this.#adjustTimer();
  }

  unref(): this {
    referenced.delete(this);
    return this.#adjustTimer();
  }

  #adjustTimer(): this {
    if (referenced.size) timer?.ref();
    else timer?.unref();
    return this;
  }

  static #pollAll(): void {
    const start = Date.now();
    for (const watcher of watchers) watcher.#poll();
    const wantedMs = PAUSE_FACTOR * (Date.now() - start);
    const pauseMs = Math.min(Math.max(wantedMs, PAUSE_MS), PAUSE_MS_MAX);
    timer = watchers.size ? setTimeout(FSWatcher.#pollAll, pauseMs) : undefined;
    if (!referenced.size) timer?.unref();
  }

  #poll(): void {
    const before = this.#entries;
    this.#entries = this.#scan();
    for (const name of before.keys())
      if (!this.#entries.has(name)) this.#report("rename", name);
    for (const [name, entry] of this.#entries) {
      const old = before.get(name);
      const isOther = old?.inode !== entry.inode;
      if (isOther && name) this.#report("rename", name);
      if (entry.isFile && (isOther || old?.version !== entry.version))
        this.#report("change", name);
      // A watched file that is replaced first loses its link, which is a change.
      if (isOther && !name) this.#report("rename", name);
    }
  }

  /** Each event has its own callback, so a listener that throws loses no other. */
  #report(type: "change" | "rename", name: string): void {
    const bytes = Buffer.from(name || basename(this.#path));
    const encoding = this.#encoding;
    const file = encoding === "buffer" ? bytes : bytes.toString(encoding);
    setImmediate(() => watchers.has(this) && this.emit("change", type, file));
  }

  #scan(entries: Entries = new Map(), name = ""): Entries {
    const path = name ? `${this.#path}/${name}` : this.#path;
    // As with inotify, only the watched path itself is followed if it is a link.
    const [result, mode, inode, , size, , modifiedMs, changedMs] = stat(
      path,
      !name,
    );
    if (result < 0) return entries;
    const kind = mode & KIND;
    const version = `${size} ${modifiedMs} ${changedMs}`;
    entries.set(name, { inode, isFile: kind === FILE, version });
    if (kind === DIRECTORY && (!name || this.#isRecursive))
      for (const child of fs_readdir(path, false).entries ?? [])
        this.#scan(entries, name ? `${name}/${child}` : child);
    return entries;
  }
}

function exhausted(path: string): Error {
  const message = `ENOSPC: System limit for number of file watchers reached, watch '${path}'`;
  return Object.assign(new Error(message), {
    errno: -28,
    syscall: "watch",
    code: "ENOSPC",
    path,
    filename: path,
  });
}
