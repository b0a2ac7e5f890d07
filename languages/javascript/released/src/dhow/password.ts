// Password hashes with PBKDF2-HMAC-SHA512. This module also works in Node.js.

// Only the engine in the cluster lacks PBKDF2.
if (!("deriveBits" in SubtleCrypto.prototype)) await import("./pbkdf2.js");

const ITERATIONS = 220_000;

/** Returns a string to store, which includes a random salt and the number of iterations. */
export async function hashPassword(
  password: string,
  iterations = ITERATIONS,
): Promise<string> {
  const salt = hex(crypto.getRandomValues(new Uint8Array(16)));
  return `pbkdf2:sha512:${iterations}$${salt}$${await derive(password, salt, iterations)}`;
}

export async function verifyPassword(
  password: string,
  stored: string,
): Promise<boolean> {
  const [, iterations, salt, expected] =
    /^pbkdf2:sha512:(\d+)\$(\w+)\$([0-9a-f]{128})$/.exec(stored) ?? [];
  if (!expected)
    throw new TypeError("the stored hash is not from `hashPassword`");
  const found = await derive(password, salt, Number(iterations));
  // The time must not depend on the place of the first difference.
  let difference = 0;
  for (let index = 0; index < expected.length; index++)
    difference |= found.charCodeAt(index) ^ expected.charCodeAt(index);
  return difference === 0;
}

async function derive(
  password: string,
  salt: string,
  iterations: number,
): Promise<string> {
  if (typeof password !== "string")
    throw new TypeError("the password must be a string");
  const encoder = new TextEncoder();
  const key = await crypto.subtle.importKey(
    "raw",
    encoder.encode(password),
    "PBKDF2",
    false,
    ["deriveBits"],
  );
  const algorithm = {
    name: "PBKDF2",
    hash: "SHA-512",
    salt: encoder.encode(salt),
    iterations,
  };
  return hex(
    new Uint8Array(await crypto.subtle.deriveBits(algorithm, key, 512)),
  );
}

function hex(bytes: Uint8Array): string {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(
    "",
  );
}
