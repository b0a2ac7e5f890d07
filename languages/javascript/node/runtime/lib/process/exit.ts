// How a program ends: `process.exit`, and errors that nothing catches.

import type { EventEmitter } from "node:events";
import { inspect } from "__wasm_rquickjs_builtin/internal/util/inspect";
import { validateInteger } from "__wasm_rquickjs_builtin/internal/validators";
import * as native from "../native/engine.js";

type Code = number | string | null | undefined;

declare const process: EventEmitter & {
  exitCode: Code;
  _exiting: boolean;
  reallyExit(code: number): never;
  emitWarning(message: string, name: string): void;
};

const LISTENER_FAILED = 7;

export const policy = {
  /** The value of `--unhandled-rejections`. */
  rejections: "throw",
  /** The argument of `process.setUncaughtExceptionCaptureCallback`. */
  capture: null as ((error: unknown) => void) | null,
};

let code: number | undefined;

export const exitCode = {
  get: (): Code => code,
  set(value: Code): void {
    const number =
      typeof value === "string" && value !== "" && !Number.isNaN(+value)
        ? +value
        : (value ?? undefined);
    if (number !== undefined) validateInteger(number, "code");
    code = number as number | undefined;
  },
};

export function exit(status?: Code): never {
  if (status !== undefined) process.exitCode = status;
  if (!process._exiting) {
    process._exiting = true;
    process.emit("exit", code ?? 0);
  }
  return process.reallyExit(code ?? 0);
}

export function reallyExit(status: number): never {
  return native.exit(status & 255);
}

/** Returns only if the program has a listener. */
export function uncaught(error: unknown, origin = "uncaughtException"): void {
  try {
    process.emit("uncaughtExceptionMonitor", error, origin);
    policy.capture?.(error);
    if (policy.capture || process.emit("uncaughtException", error, origin))
      return;
  } catch (second) {
    native.write(2, `${describe(second)}\n`);
    reallyExit(LISTENER_FAILED);
  }
  native.write(2, `${describe(error)}\n`);
  try {
    exit(1);
  } finally {
    reallyExit(1);
  }
}

export function unhandled(reason: unknown, promise: Promise<unknown>): void {
  const mode = policy.rejections;
  if (mode === "strict") uncaught(toError(reason), "unhandledRejection");
  if (
    (process.emit("unhandledRejection", reason, promise) && mode !== "warn") ||
    mode === "none"
  )
    return;
  if (mode === "throw") uncaught(toError(reason), "unhandledRejection");
  else
    process.emitWarning(describe(reason), "UnhandledPromiseRejectionWarning");
  if (mode === "warn-with-error-code") code = 1;
}

function toError(reason: unknown): unknown {
  if ("stack" in Object(reason)) return reason;
  const error = new Error(
    `A promise was rejected with the reason ${describe(reason)}, and nothing handled it`,
  );
  return Object.assign(error, {
    name: "UnhandledPromiseRejection",
    code: "ERR_UNHANDLED_REJECTION",
  });
}

/** The program's own code runs here, such as its `Error.prepareStackTrace`, and may throw too. */
function describe(error: unknown): string {
  for (const format of [
    inspect,
    (it: unknown) => Error.prototype.toString.call(it),
  ])
    try {
      return format(error).toWellFormed();
    } catch {
      // The next one reads less of the error.
    }
  return "Uncaught exception, which cannot be printed";
}
