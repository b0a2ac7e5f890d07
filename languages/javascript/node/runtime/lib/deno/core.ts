// What the ports need from Deno's core: timers, ticks and the asynchronous context.

import process from "node:process";
import { clearTimeout, setInterval, setTimeout } from "node:timers";
import { builtin } from "../builtin.js";
import { getContext, setContext } from "../native/engine.js";

export { clearTimeout, setImmediate } from "node:timers";
export {
  AbortController,
  AbortSignal,
} from "__wasm_rquickjs_builtin/abort_controller";
export { getTimerDuration } from "__wasm_rquickjs_builtin/internal/timers";
export { primordials } from "./primordials.js";

export const { nextTick } = process;
export const internals = {};
export const isWindows = false;
export const osType = "linux";
export const kTimeout = Symbol("timeout");
/** The method that cancels a timer. */
export const kDestroy = "close";

export const core = {
  ops: {},
  getAsyncContext: getContext,
  setAsyncContext: setContext,
  createSystemTimer: setUnrefTimeout,
  createSystemInterval: (callback: () => void, ms: number) =>
    setInterval(callback, ms).unref(),
  cancelTimer: clearTimeout,
  /** The build resolves all other calls. */
  loadExtScript: builtin,
  createLazyLoader: (name: string) => () => ({
    default: process.getBuiltinModule(name) ?? builtin(name),
  }),
};

export function setUnrefTimeout(
  callback: () => void,
  ms: number,
): NodeJS.Timeout {
  return setTimeout(callback, ms).unref();
}

export function op_get_env_no_permission_check(
  name: string,
): string | undefined {
  return process.env[name];
}

export function isBlob(value: unknown): boolean {
  return value instanceof Blob;
}

/** The Pod's network decides which hosts a program may reach. */
export function op_node_http_check_proxy_net(): void {}

/** Stands for `node:assert`, which is large. */
export function ok(value: unknown): void {
  if (!value)
    throw Object.assign(new Error("An internal assertion failed"), {
      code: "ERR_INTERNAL_ASSERTION",
    });
}
export default ok;
