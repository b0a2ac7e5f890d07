// Keeps a public module's named exports equal to the properties of its default export.

type Exports = Record<string, unknown>;

const updates: Record<string, (from: Exports) => void> = Object.create(null);
Object.defineProperty(globalThis, "__wasm_rquickjs_sync_builtin_esm_exports", {
  value: updates,
});

export function publish(
  name: string,
  inner: Exports & { default: Exports },
  update: (from: Exports) => void,
): Exports {
  const exports = inner.default;
  for (const key in inner)
    if (key !== "default" && !Object.hasOwn(exports, key))
      Object.defineProperty(exports, key, {
        value: inner[key],
        writable: true,
        enumerable: true,
        configurable: true,
      });
  updates[name] = update;
  update(exports);
  return exports;
}
