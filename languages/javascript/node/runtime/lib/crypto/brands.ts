// The contents of key objects. `util` recognizes them here, without loading `crypto`.

import type { Material } from "./material.js";

type Entry = { form: "CryptoKey" | "KeyObject"; material: Material };

/** The method that `structuredClone` calls. */
export const CLONE = Symbol.for("__wasm_rquickjs.structuredClone");

export const keys = new WeakMap<object, Entry>();

export function isKeyObject(value: unknown): boolean {
  return keys.get(value as object)?.form === "KeyObject";
}

export function isCryptoKey(value: unknown): boolean {
  return keys.get(value as object)?.form === "CryptoKey";
}
