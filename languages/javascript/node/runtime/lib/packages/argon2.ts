// The addon of the package argon2.

import { type Argon2Input, argon2 } from "../native/password.js";
import { type Callback, enqueue, report } from "./queue.js";

const NONE = new Uint8Array();
const names = ["argon2d", "argon2i", "argon2id"];

type Options = Argon2Input &
  Record<"memoryCost" | "timeCost" | "parallelism", number> & {
    associatedData?: Uint8Array;
  };

export default {
  hash(
    ...values: [Argon2Input] | [Buffer, Buffer, Options, Callback<Buffer>]
  ): unknown {
    if (values.length === 1) return run(values[0]);
    // This is the form before version 0.40.
    const [
      password,
      salt,
      {
        memoryCost: m,
        timeCost: t,
        parallelism: p,
        associatedData: data = NONE,
        secret = NONE,
        ...rest
      },
      done,
    ] = values;
    return report(
      run({ ...rest, password, salt, m, t, p, data, secret }),
      done,
    );
  },
  // Versions before 0.28 take these from the addon.
  names,
  types: Object.fromEntries(names.map((name, index) => [name, index])),
  version: 0x13,
  limits: {
    hashLength: { min: 4, max: 2 ** 32 - 1 },
    memoryCost: { min: 1 << 10, max: 2 ** 32 - 1 },
    timeCost: { min: 2, max: 2 ** 32 - 1 },
    parallelism: { min: 1, max: 2 ** 24 - 1 },
  },
};

function run(input: Argon2Input): Promise<Buffer> {
  return enqueue(() => Buffer.from(argon2(input)));
}
