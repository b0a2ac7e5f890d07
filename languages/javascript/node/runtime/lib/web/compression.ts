// `CompressionStream` and `DecompressionStream`, over `zlib`.

import { Duplex } from "node:stream";
import zlib from "node:zlib";

export class CompressionStream {
  constructor(format: string) {
    Object.assign(
      this,
      open(format, {
        gzip: zlib.createGzip,
        deflate: zlib.createDeflate,
        "deflate-raw": zlib.createDeflateRaw,
      }),
    );
  }
}

export class DecompressionStream {
  constructor(format: string) {
    Object.assign(
      this,
      open(format, {
        gzip: zlib.createGunzip,
        deflate: zlib.createInflate,
        "deflate-raw": zlib.createInflateRaw,
      }),
    );
  }
}

function open(format: string, formats: Record<string, () => Duplex>): object {
  if (!Object.hasOwn(formats, format))
    throw new TypeError(`The compression format '${format}' is invalid`);
  return Duplex.toWeb(formats[format]());
}
