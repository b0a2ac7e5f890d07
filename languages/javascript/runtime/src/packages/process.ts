// Replaces the module `node:process`.

import { process } from "../runtime/process.js";

/** Reads the variables only if the program imports them, because the bundler otherwise drops this call. */
export const env = /* @__PURE__ */ (() => process.env)();
export const argv = process.argv;
export const { cwd, exit, nextTick } = process;
export default process;
