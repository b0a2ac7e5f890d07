// Derives a password's hash with Web Crypto. A real application would use a random salt.

export async function hashPassword(
  password: string,
  iterations: number,
): Promise<string> {
  const [bytes, salt] = [password, "salt"].map((it) =>
    new TextEncoder().encode(it),
  );
  const key = await crypto.subtle.importKey("raw", bytes, "PBKDF2", false, [
    "deriveBits",
  ]);
  const bits = await crypto.subtle.deriveBits(
    { name: "PBKDF2", hash: "SHA-512", salt, iterations },
    key,
    512,
  );
  return Array.from(new Uint8Array(bits), (byte) =>
    byte.toString(16).padStart(2, "0"),
  ).join("");
}
