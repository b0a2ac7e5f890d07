// Turns Dhow's stop notice into SIGTERM, and delivers the signals that a program sends to itself.

import type { EventEmitter } from "node:events";
import { watchStopNotice } from "../native/engine.js";
import { unsupported } from "../unsupported.js";
import { reallyExit } from "./exit.js";
import { Handle } from "./loop.js";
import { setImmediate } from "./timers.js";

const SIGTERM = 15;
const IGNORED = [
  "SIGCHLD",
  "SIGCONT",
  "SIGPIPE",
  "SIGURG",
  "SIGUSR1",
  "SIGWINCH",
];

/** Without a listener the notice stays closed, so that the node stops even a busy program at once. */
export function forwardStopNotice(): void {
  (process as EventEmitter).on(
    "newListener",
    function watch(this: EventEmitter, event: string) {
      if (event !== "SIGTERM") return;
      this.off("newListener", watch);
      const handle = new Handle(() => {
        watchStopNotice(handle.id, false);
        handle.close();
        kill(process.pid, SIGTERM);
      });
      watchStopNotice(handle.id, true);
    },
  );
}

export function kill(pid: number, number: number): void {
  if (pid !== 0 && Math.abs(pid) !== process.pid)
    throw Object.assign(new Error("kill ESRCH"), {
      code: "ESRCH",
      errno: -3,
      syscall: "kill",
    });
  if (number === 0) return;
  const { signals } = process.getBuiltinModule("node:os").constants;
  const name = Object.entries(signals).find(([, it]) => it === number)?.[0];
  if (!name || name === "SIGSTOP") throw unsupported(`signal ${number}`);
  if (name !== "SIGKILL" && process.listenerCount(name) > 0)
    setImmediate(() => (process as EventEmitter).emit(name, name, number));
  else if (!IGNORED.includes(name)) reallyExit(128 + number);
}
