// The frames of a stack trace.

export interface Frame {
  name: string;
  location?: string;
  /** False for a frame of the language's runtime library. */
  own: boolean;
}

const RUNTIME_FRAME = /^<?(std::|core::|alloc::|__|_start|abort$|rust_|runtime\.|wit_bindgen|(wasm )?function |unknown)/;

export function parseFrame(line: string): Frame {
  const [, name = line, location] = /^\s*(?:\d+: )?(.*?)(?: at (\S+))?$/.exec(line) ?? [];
  return { name, location, own: !RUNTIME_FRAME.test(name) && !name.startsWith("…") };
}
