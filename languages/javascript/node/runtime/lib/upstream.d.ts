// Upstream's private modules have no types.

declare module "__wasm_rquickjs_builtin/*";
