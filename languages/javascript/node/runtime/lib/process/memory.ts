// The memory that the program can use. It cannot see the node's.

import fs from "node:fs";
import { memorySize } from "../native/engine.js";

const ADDRESS_SPACE = 2 ** 32;

/** Returns the container's limit, or 0 if it has none. */
export function constrainedMemory(): number {
  const file = "/sys/fs/cgroup/memory.max";
  return (fs.existsSync(file) && Number(fs.readFileSync(file, "utf8"))) || 0;
}

export function totalmem(): number {
  return Math.min(constrainedMemory() || ADDRESS_SPACE, ADDRESS_SPACE);
}

export function freemem(): number {
  return Math.max(0, totalmem() - memorySize());
}
