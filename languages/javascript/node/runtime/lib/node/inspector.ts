// Upstream's `inspector`, which must not seem to open.

import inspector from "__wasm_rquickjs_builtin/upstream/inspector";
import { refused } from "../unsupported.js";

export * from "__wasm_rquickjs_builtin/upstream/inspector";

export default Object.assign(inspector, {
  open: refused("inspector.open"),
  waitForDebugger: refused("inspector.waitForDebugger"),
});
