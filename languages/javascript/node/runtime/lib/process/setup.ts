// Completes upstream's `process`, which was made for a component that neither reads input nor exits.

import fs from "node:fs";
import Module from "node:module";
import { memorySize } from "../native/engine.js";
import { refused } from "../unsupported.js";
import { exit, exitCode, reallyExit } from "./exit.js";
import { busyTime, getActiveResourcesInfo } from "./loop.js";
import { constrainedMemory, freemem } from "./memory.js";
import { forwardStopNotice, kill } from "./signals.js";
import { input, output } from "./stdio.js";
import { queueMicrotask } from "./ticks.js";

const ABORTED = 134;

const require = Module.createRequire("/");

export function setUpProcess(): void {
  const heapUsage = process.memoryUsage;
  Object.assign(process, {
    title: "node",
    stdin: input(),
    stdout: output(1),
    stderr: output(2),
    exit,
    reallyExit,
    abort: () => reallyExit(ABORTED),
    _kill: kill,
    cpuUsage,
    availableMemory: freemem,
    constrainedMemory,
    memoryUsage: Object.assign(
      () => {
        const { rss, heapUsed, arrayBuffers } = heapUsage();
        return {
          rss: memorySize(),
          heapTotal: Math.max(rss, heapUsed),
          heapUsed,
          external: arrayBuffers,
          arrayBuffers,
        };
      },
      { rss: memorySize },
    ),
    getActiveResourcesInfo,
    getBuiltinModule: (name: string) =>
      Module.isBuiltin(name) ? require(name) : undefined,
    loadEnvFile,
  });
  for (const name of "setuid setgid seteuid setegid setgroups initgroups resourceUsage".split(
    " ",
  ))
    Reflect.set(process, name, refused(`process.${name}`));
  Object.defineProperty(process, "exitCode", exitCode);
  globalThis.queueMicrotask = queueMicrotask;
  forwardStopNotice();
}

export function loadEnvFile(file = ".env"): void {
  const variables = process
    .getBuiltinModule("node:util")
    .parseEnv(fs.readFileSync(file, "utf8"));
  for (const [name, value] of Object.entries(variables))
    process.env[name] ??= value;
}

/** WASI has no clock for processor time, and metrics libraries call this at their start. */
function cpuUsage(previous?: NodeJS.CpuUsage): NodeJS.CpuUsage {
  return {
    user: Math.round(busyTime() * 1000) - (previous?.user ?? 0),
    system: 0,
  };
}
