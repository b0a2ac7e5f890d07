export function from_utf16(text: string): Uint8Array;
export function find(
  bytes: Uint8Array,
  part: Uint8Array,
  offset: number,
): number | undefined;
