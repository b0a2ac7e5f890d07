// `events.once` and `events.on`.

import type { EventEmitter } from "node:events";
import { AbortError } from "__wasm_rquickjs_builtin/internal/errors";
import { validateAbortSignal } from "__wasm_rquickjs_builtin/internal/validators";

/** The option by which `readline` asks for an event's first argument, instead of all. */
export const kFirstEventParam = Symbol.for("nodejs.kFirstEventParam");

type Name = string | symbol;
type Listener = (...args: unknown[]) => void;
type Source = EventEmitter | EventTarget;
type Pausable = { pause(): void; resume(): void };
type Step = IteratorResult<unknown, undefined>;

type Options = {
  close?: Name[];
  highWaterMark?: number;
  signal?: AbortSignal;
  [kFirstEventParam]?: boolean;
};

const DONE: Step = { value: undefined, done: true };

export function once(
  source: Source,
  name: Name,
  options?: Options,
): Promise<unknown[]> {
  return new Promise((resolve, reject) => {
    const fail = (error: unknown): void => {
      stop();
      reject(error);
    };
    const succeed = (...args: unknown[]): void => {
      stop();
      resolve(args);
    };
    const stop = subscribe(source, [[name, succeed]], fail, options?.signal);
  });
}

export function on(
  source: Source,
  name: Name,
  options: Options = {},
): AsyncIterableIterator<unknown> {
  const {
    close = [],
    highWaterMark = Number.POSITIVE_INFINITY,
    signal,
  } = options;
  const values: unknown[] = [];
  const readers: ((step: Promise<Step> | Step) => void)[] = [];
  const errors: unknown[] = [];
  let isPaused = false;
  let isDone = false;

  const receive = (...args: unknown[]): void => {
    const value = options[kFirstEventParam] ? args[0] : args;
    const reader = readers.shift();
    if (reader) reader({ value, done: false });
    else if (values.push(value) > highWaterMark && !isPaused) {
      isPaused = true;
      (source as unknown as Pausable).pause();
    }
  };
  const finish = (): Promise<Step> => {
    isDone = true;
    stop();
    for (const reader of readers.splice(0)) reader(DONE);
    return Promise.resolve(DONE);
  };
  const fail = (error: unknown): Promise<Step> => {
    const reader = readers.shift();
    if (reader) reader(Promise.reject(error));
    else errors.push(error);
    return finish();
  };
  const next = (): Promise<Step> => {
    if (values.length > 0) {
      const value = values.shift();
      if (isPaused && !isDone && values.length === 0) {
        isPaused = false;
        (source as unknown as Pausable).resume();
      }
      return Promise.resolve({ value, done: false });
    }
    if (errors.length > 0) return Promise.reject(errors.pop());
    return isDone
      ? Promise.resolve(DONE)
      : new Promise((resolve) => readers.push(resolve));
  };

  const closers = close.map((it): [Name, Listener] => [it, finish]);
  const stop = subscribe(source, [[name, receive], ...closers], fail, signal);
  return {
    next,
    return: finish,
    throw: fail,
    [Symbol.asyncIterator]() {
      return this;
    },
  };
}

/** Adds listeners, and one for errors and aborts. Returns the function that removes them. */
function subscribe(
  source: Source,
  listeners: [Name, Listener][],
  fail: Listener,
  signal?: AbortSignal,
): () => void {
  validateAbortSignal(signal, "options.signal");
  if (signal?.aborted) throw new AbortError(signal.reason);
  const removers = listeners.map(([name, it]) => listen(source, name, it));
  if (isEmitter(source) && listeners[0][0] !== "error")
    removers.push(listen(source, "error", fail));
  if (signal)
    removers.push(
      listen(signal, "abort", () => fail(new AbortError(signal.reason))),
    );
  return () => {
    for (const remove of removers) remove();
  };
}

function listen(source: Source, name: Name, listener: Listener): () => void {
  if (isEmitter(source)) {
    source.on(name, listener);
    return () => source.removeListener(name, listener);
  }
  source.addEventListener(name as string, listener);
  return () => source.removeEventListener(name as string, listener);
}

/** A socket of `ws` has the methods of both kinds. */
function isEmitter(source: Source): source is EventEmitter {
  return typeof (source as EventEmitter).on === "function";
}
