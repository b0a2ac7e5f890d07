// The types of `src/llhttp.rs`.

export type Head = [
  kind: "head",
  position: number,
  major: number,
  minor: number,
  fields: string[],
  methodOrStatus: number,
  urlOrStatusText: string,
  upgrade: boolean,
  keepAlive: boolean,
];

export type Event =
  | [kind: "begin"]
  | Head
  | [kind: "body", start: number, end: number]
  | [kind: "end", trailers: string[]]
  | [kind: "upgrade", position: number]
  | [kind: "error", position: number, code: string, reason: string];

export class Parser {
  constructor(kind: number, headerBytesMax: number, lenientFlags: number);
  execute(data: Uint8Array, start: number): Event[];
  finish(): Event[];
  skipBody(): void;
  upgrade(): void;
}
