// Loads built-in modules at their first use, so that a start does not pay for them.

import { require_builtin } from "__wasm_rquickjs_builtin/vm_native";

// The engine keeps a wrapper for each call.
const loaded = new Map<string, unknown>();

function load<T>(name: string): T {
  if (!loaded.has(name)) loaded.set(name, require_builtin(name));
  return loaded.get(name) as T;
}

/** Returns what `require` does for a name with `node:`. */
export function builtin<T = Record<string, unknown>>(name: string): T {
  return load<{ default: T }>(name).default;
}

/** Returns the exports of a module in `lib`, such as `intl/numbers`. */
export function own<T = Record<string, unknown>>(name: string): T {
  return load(`__wasm_rquickjs_builtin/dhow/${name}`);
}
