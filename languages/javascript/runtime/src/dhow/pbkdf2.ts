// Adds PBKDF2 to `crypto.subtle`. The node runs the rounds, which would take seconds in this engine.

import { iterate } from "dhow:crypto/pbkdf2@0.1.0";
import { freeArguments } from "./bindings.js";
import { type Bytes, concat, view } from "./bytes.js";
import { isPbkdf2, unsupported } from "./crypto.js";
import { requireRequest } from "./loop.js";

/** The limits of one call to the node. */
const ROUNDS_MAX = 512;
const KEY_BYTES_MAX = 128;

const { subtle } = crypto;
const importKey = subtle.importKey.bind(subtle);
const passwords = new WeakMap<object, Bytes>();

Object.assign(subtle, {
  async importKey(
    format: "raw",
    data: BufferSource,
    algorithm: AlgorithmIdentifier,
    extractable: boolean,
    usages: KeyUsage[],
  ): Promise<CryptoKey> {
    if (format !== "raw" || !isPbkdf2(algorithm))
      return importKey(format, data, algorithm, extractable, usages);
    const key: CryptoKey = {
      type: "secret",
      algorithm: { name: "PBKDF2" },
      extractable: false,
      usages,
    };
    // HMAC pads its key with zeros, and refuses an empty one.
    passwords.set(
      key,
      data.byteLength > 0 ? view(data).slice() : new Uint8Array(1),
    );
    return key;
  },

  async deriveBits(
    algorithm: Pbkdf2Params,
    key: CryptoKey,
    bits: number,
  ): Promise<ArrayBuffer> {
    if (!isPbkdf2(algorithm)) unsupported(`deriveBits with ${algorithm.name}`);
    const { hash, iterations, salt } = algorithm;
    const password = passwords.get(key);
    if (!password || !key.usages.includes("deriveBits"))
      throw new DOMException(
        "the key is not for PBKDF2's deriveBits",
        "InvalidAccessError",
      );
    if (!(salt instanceof ArrayBuffer || ArrayBuffer.isView(salt)))
      throw new TypeError("the salt must be bytes");
    if (!(iterations >= 1 && bits > 0 && bits % 8 === 0))
      throw new DOMException("invalid iterations or length", "OperationError");
    const hmac = await importKey(
      "raw",
      password,
      { name: "HMAC", hash },
      false,
      ["sign"],
    );
    requireRequest("PBKDF2");
    const name = (typeof hash === "string" ? hash : hash.name)
      .toLowerCase()
      .replace("-", "");
    const secret =
      password.length > KEY_BYTES_MAX
        ? view(await subtle.digest(hash, password))
        : password;
    let derived = new Uint8Array();
    for (let block = 1; derived.length * 8 < bits; block++) {
      const number = Uint8Array.of(block >> 24, block >> 16, block >> 8, block);
      let link: Uint8Array = view(
        await subtle.sign("HMAC", hmac, concat([view(salt), number])),
      );
      const sum = link.slice();
      for (
        let left = Math.trunc(iterations) - 1;
        left > 0;
        left -= ROUNDS_MAX
      ) {
        const [last, part] = iterate(
          name,
          secret,
          link,
          Math.min(left, ROUNDS_MAX),
        );
        link = last;
        for (let index = 0; index < sum.length; index++)
          sum[index] ^= part[index];
        freeArguments();
      }
      derived = concat([derived, sum]);
    }
    return derived.buffer.slice(0, bits / 8);
  },
});
