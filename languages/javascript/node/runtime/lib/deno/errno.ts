// The names and numbers of system errors, for the ports.

import uv from "ext:deno_node/internal_binding/uv.ts";

export const getSystemErrorName: (errno: number) => string = uv.errname;

/** Returns libuv's status for the name of an error, or 0 for none. */
export function status(name: string | undefined): number {
  return name === undefined ? 0 : uv.codeMap.get(name);
}
