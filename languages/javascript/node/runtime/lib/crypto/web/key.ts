// `CryptoKey`, and the rules for making one.

import { CLONE, keys } from "../brands.js";
import { type Material, typeOf } from "../material.js";

export type Description = { name: string } & Record<string, unknown>;

type Properties = {
  algorithm: Description;
  extractable: boolean;
  usages: string[];
};

const PUBLIC_USAGES = ["encrypt", "verify", "wrapKey"];

export class CryptoKey {
  #material: Material;
  #properties: Properties;

  constructor(token: unknown, material: Material, properties: Properties) {
    if (token !== keys) throw new TypeError("Illegal constructor");
    this.#material = material;
    this.#properties = properties;
    keys.set(this, { form: "CryptoKey", material });
  }

  get type(): string {
    return typeOf(this.#material);
  }

  get algorithm(): Description {
    return this.#properties.algorithm;
  }

  get extractable(): boolean {
    return this.#properties.extractable;
  }

  get usages(): string[] {
    return this.#properties.usages;
  }

  get [Symbol.toStringTag](): string {
    return "CryptoKey";
  }

  [CLONE](): CryptoKey {
    return new CryptoKey(
      keys,
      this.#material,
      structuredClone(this.#properties),
    );
  }
}

/** `allowed` has the usages of the algorithm. */
export function cryptoKey(
  material: Material,
  allowed: string[],
  properties: Properties,
): CryptoKey {
  const usages = [...new Set(properties.usages)];
  const suitable = usagesFor(material, allowed);
  if (!usages.every((usage) => suitable.includes(usage)))
    throw new DOMException(
      `Unsupported key usage for a ${properties.algorithm.name} key`,
      "SyntaxError",
    );
  if (usages.length === 0 && typeOf(material) !== "public")
    throw new DOMException("Usages cannot be empty", "SyntaxError");
  return new CryptoKey(keys, material, { ...properties, usages });
}

export function usagesFor(material: Material, usages: string[]): string[] {
  const type = typeOf(material);
  return usages.filter(
    (usage) =>
      type === "secret" ||
      PUBLIC_USAGES.includes(usage) === (type === "public"),
  );
}
