// Bounds the memory of upstream's `crypto`.

/** A program that passes a key as text in each request has only a few. A further one replaces the oldest. */
const PARSED_KEYS_MAX = 64;

type Free = (handle: number) => void;

const owners = new FinalizationRegistry<[Free, number]>(([free, handle]) =>
  free(handle),
);

/** Frees a native object together with its owner, and returns the handle. */
export function hold(
  owner: object,
  free: Free,
  handle: number | null,
): number | null {
  if (typeof handle === "number") owners.register(owner, [free, handle]);
  return handle;
}

export class ParsedKeys extends Map<string, object> {
  set(text: string, key: object): this {
    const [oldest] = this.keys();
    if (this.size >= PARSED_KEYS_MAX) this.delete(oldest);
    return super.set(text, key);
  }
}
