// Makes the engine's Web Crypto safe from its garbage collector, and explains the parts that it lacks.

import { immovableCopy } from "./bytes.js";

const { subtle } = crypto;

// Without the copies, a collection during a call makes it read other bytes: `verify` refuses a valid signature.
for (const name of ["digest", "importKey", "sign", "verify"] as const) {
  const original = subtle[name];
  Reflect.set(subtle, name, (...values: unknown[]): unknown =>
    Reflect.apply(
      original,
      subtle,
      values.map((value) =>
        ArrayBuffer.isView(value) || value instanceof ArrayBuffer
          ? immovableCopy(value)
          : value,
      ),
    ),
  );
}

const importKey = subtle.importKey.bind(subtle);

export function isPbkdf2(algorithm: AlgorithmIdentifier): boolean {
  return (
    (typeof algorithm === "string"
      ? algorithm
      : algorithm.name
    ).toUpperCase() === "PBKDF2"
  );
}

export function unsupported(what: string): never {
  throw new DOMException(
    `crypto.subtle.${what} is missing in this JavaScript engine: use the @noble packages`,
    "NotSupportedError",
  );
}

for (const name of [
  "decrypt",
  "deriveBits",
  "deriveKey",
  "encrypt",
  "exportKey",
  "generateKey",
  "unwrapKey",
  "wrapKey",
]) {
  Reflect.set(subtle, name, async () => unsupported(name));
}

Reflect.set(
  subtle,
  "importKey",
  async (...values: Parameters<typeof importKey>): Promise<CryptoKey> => {
    if (isPbkdf2(values[2]))
      throw new DOMException(
        "PBKDF2 is not in this program: name it in a string literal, or import ./dhow/password.js if the project has that file",
        "NotSupportedError",
      );
    return importKey(...values);
  },
);
