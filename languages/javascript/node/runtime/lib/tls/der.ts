// Reads PEM and DER.

export const TAG = {
  boolean: 1,
  integer: 2,
  utf8: 12,
  utcTime: 23,
  bmp: 30,
  sequence: 0x30,
};

export type Element = { tag: number; whole: Buffer; content: Buffer };

/** Returns the consecutive elements of some bytes. */
export function elements(bytes: Buffer): Element[] {
  const found: Element[] = [];
  for (let start = 0; start < bytes.length;) {
    const first = bytes.readUInt8(start + 1);
    const extra = first < 0x80 ? 0 : first - 0x80;
    const body = start + 2 + extra;
    const end =
      body + (first < 0x80 ? first : bytes.readUIntBE(start + 2, extra));
    if (end > bytes.length) throw new RangeError("an element is cut off");
    found.push({
      tag: bytes[start],
      whole: bytes.subarray(start, end),
      content: bytes.subarray(body, end),
    });
    start = end;
  }
  return found;
}

/** Returns the members of the sequence at the start of some bytes. */
export function members(bytes: Buffer): Element[] {
  return elements(elements(bytes)[0].content);
}

export function identifier({ content }: Element): string {
  const arcs = [0];
  for (const byte of content) {
    arcs[arcs.length - 1] = arcs[arcs.length - 1] * 128 + (byte & 0x7f);
    if (byte < 0x80) arcs.push(0);
  }
  const top = Math.min(2, Math.floor(arcs[0] / 40));
  return [top, arcs[0] - 40 * top, ...arcs.slice(1, -1)].join(".");
}

export function text({ tag, content }: Element): string {
  if (tag === TAG.bmp) return Buffer.from(content).swap16().toString("utf16le");
  return content.toString(tag === TAG.utf8 ? "utf8" : "latin1");
}

/** An invalid time is NaN. */
export function time(element: Element): number {
  const digits = text(element);
  const century =
    element.tag !== TAG.utcTime ? "" : digits < "50" ? "20" : "19";
  return Date.parse(
    (century + digits).replace(
      /^(....)(..)(..)(..)(..)(..)Z$/,
      "$1-$2-$3T$4:$5:$6Z",
    ),
  );
}

/** Returns the content of the PEM blocks whose label ends as given. */
export function blocks(pem: string, label: string): Buffer[] {
  const parts = pem.split("-----");
  return parts
    .filter(
      (_, index) =>
        parts[index - 1]?.startsWith("BEGIN ") &&
        parts[index - 1].endsWith(label),
    )
    .map((body) => Buffer.from(body.replaceAll("\n", ""), "base64"));
}
