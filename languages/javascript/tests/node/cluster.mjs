// Runs `dhow` from PATH against the cluster of KUBECONFIG.

import { execFileSync } from "node:child_process";
import { setTimeout } from "node:timers/promises";

/** Includes the first compilation of the runtime on a busy machine. */
const TIMEOUT_MS = 400_000;

/** @param {...string} args */
export function dhow(...args) {
  return execFileSync("dhow", args, { encoding: "utf8" });
}

/** @param {...string} args */
export function get(...args) {
  return JSON.parse(dhow("get", ...args, "-o", "json"));
}

/** @param {object} object */
export function apply(object) {
  execFileSync("dhow", ["apply", "-f", "-"], { input: JSON.stringify(object) });
}

/**
 * Repeats an attempt until it does not throw.
 * @template T
 * @param {() => T | Promise<T>} attempt
 */
export async function eventually(attempt) {
  const start = Date.now();
  for (;;) {
    try {
      return await attempt();
    } catch (error) {
      const elapsed = Date.now() - start;
      if (elapsed > TIMEOUT_MS) throw error;
      await setTimeout(Math.min(100 + elapsed / 5, 2000));
    }
  }
}
