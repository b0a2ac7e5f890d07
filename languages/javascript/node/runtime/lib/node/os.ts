// Upstream's `os`, without the values that it makes up.

import type { CpuInfo, UserInfo } from "node:os";
import os from "__wasm_rquickjs_builtin/upstream/os";
import { own } from "../builtin.js";
import type * as interfaces from "../interfaces.js";
import type * as memory from "../process/memory.js";
import { refused } from "../unsupported.js";

export * from "__wasm_rquickjs_builtin/upstream/os";

/** An error in its place would hide the one that winston is reporting when it reads the load. */
const UNKNOWN = Number.NaN;

const defaultHostname: string = os.hostname();

const VALUES = {
  arch: (): string => process.arch,
  freemem: (): number => own<typeof memory>("process/memory").freemem(),
  hostname: (): string => process.env.HOSTNAME ?? defaultHostname,
  platform: (): string => process.platform,
  totalmem: (): number => own<typeof memory>("process/memory").totalmem(),
};

// Node.js lets a program use these functions in the place of their results.
for (const get of Object.values(VALUES))
  Object.assign(get, { [Symbol.toPrimitive]: get });

function cpus(): CpuInfo[] {
  const times = {
    user: UNKNOWN,
    nice: UNKNOWN,
    sys: UNKNOWN,
    idle: UNKNOWN,
    irq: UNKNOWN,
  };
  return [{ model: "WASM", speed: UNKNOWN, times }];
}

function userInfo(options?: { encoding?: string }): UserInfo<Buffer | string> {
  const encode = (text: string): Buffer | string =>
    options?.encoding === "buffer" ? Buffer.from(text) : text;
  return {
    uid: 0,
    gid: 0,
    username: encode("root"),
    homedir: encode(os.homedir()),
    shell: null,
  };
}

export default Object.assign(os, VALUES, {
  cpus,
  loadavg: (): number[] => [UNKNOWN, UNKNOWN, UNKNOWN],
  networkInterfaces: (): object =>
    own<typeof interfaces>("interfaces").networkInterfaces(),
  setPriority: refused("os.setPriority"),
  userInfo,
  userinfo: userInfo,
});
