// The part of Node.js's `process` that has a meaning in a container.

import { exitWithCode } from "wasi:cli/exit@0.2.10";
import { requireRequest } from "../dhow/loop.js";
import { environment } from "../dhow/serve.js";

let variables: Record<string, string | undefined> | undefined;
const ignore = (): unknown => process;

export const process = {
  get env(): Record<string, string | undefined> {
    requireRequest("`process.env`");
    variables ??= { ...environment() };
    return variables;
  },
  set env(value) {
    requireRequest("`process.env`");
    variables = value;
  },
  argv: ["node"],
  exitCode: undefined as number | undefined,
  platform: "wasi",
  // Libraries read these to recognize Node.js.
  version: "",
  versions: {},
  cwd: (): string => "/",
  exit(code?: number): never {
    requireRequest("`process.exit`");
    return exitWithCode(Number(code ?? process.exitCode ?? 0) & 0xff);
  },
  nextTick(run: (...values: unknown[]) => void, ...values: unknown[]): void {
    queueMicrotask(() => run(...values));
  },
  // A component receives no signals.
  on: ignore,
  once: ignore,
  off: ignore,
};

Object.assign(globalThis, { global: globalThis, process });
