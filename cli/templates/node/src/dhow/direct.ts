// Reads the request line and sends short responses through the Canonical ABI itself. The generated bindings are
// interpreted, and take longer for these calls than a small application takes for its whole request.

import type { IncomingRequest } from "wasi:http/types@0.2.10";
import { allocate, free, internal } from "./bindings.js";
import { decoder, encoder } from "./bytes.js";

/** Returns a handle, or the address of a result that the caller must free. */
type Import = (...values: (number | bigint)[]) => number;

const http = (name: string): Import =>
  internal(`$import_wasi_http_types_0_2_10$${name}`);
const getAuthority = http("incomingRequest$method$authority");
const getPath = http("incomingRequest$method$pathWithQuery");
const newFields = http("fields$static$fromList");
const newResponse = http("outgoingResponse$constructor");
const setStatus = http("outgoingResponse$method$setStatusCode");
const getBody = http("outgoingResponse$method$body");
const getStream = http("outgoingBody$method$write");
const setResponse = http("responseOutparam$static$set");
const finish = http("outgoingBody$static$finish");
const write = internal<Import>(
  "$import_wasi_io_streams_0_2_10$outputStream$method$blockingWriteAndFlush",
);
const dropStream = internal<Import>(
  "$resource_import$streams_0_2_10$drop$outputStream",
);
const memory = internal<{ buffer: ArrayBuffer }>("$memory");
const HANDLE = internal<symbol>("symbolRscHandle");
const registry = internal<FinalizationRegistry<number>>(
  "finalizationRegistry_import$types_0_2_10$responseOutparam",
);

/** The most that WASI lets a program write in one blocking call. It also bounds the text of the headers here. */
const BYTES_MAX = 4096;

export function authorityOf(request: IncomingRequest): string | undefined {
  return takeText(getAuthority(Reflect.get(request, HANDLE)));
}

export function pathOf(request: IncomingRequest): string | undefined {
  return takeText(getPath(Reflect.get(request, HANDLE)));
}

/** `fields` alternates names and values. Returns false, and sends nothing, unless they are short, valid and ASCII. */
export function sendShort(
  out: object,
  status: number,
  fields: string[],
  content: Uint8Array,
): boolean {
  if (content.length > BYTES_MAX) return false;
  // The engine frees this when the request ends. The address and length of each string follow the text.
  const start = allocate(0, 0, 4, BYTES_MAX + fields.length * 8);
  const text = fields.join("");
  const { read, written } = encoder.encodeInto(
    text,
    new Uint8Array(memory.buffer, start, BYTES_MAX),
  );
  if (read !== text.length || written !== read) return false;
  const list = new Int32Array(
    memory.buffer,
    start + BYTES_MAX,
    fields.length * 2,
  );
  for (
    let index = 0, at = start;
    index < fields.length;
    at += fields[index++].length
  ) {
    list[2 * index] = at;
    list[2 * index + 1] = fields[index].length;
  }
  const headers = takeHandle(newFields(start + BYTES_MAX, fields.length >> 1));
  if (headers < 0) return false;
  const response = newResponse(headers);
  if (status !== 200) setStatus(response, status | 0);
  const body = takeHandle(getBody(response));
  const stream = takeHandle(getStream(body));
  registry.unregister(out);
  setResponse(Reflect.get(out, HANDLE), 0, response, 0, 0n, 0, 0, 0, 0);
  new Uint8Array(memory.buffer, start, BYTES_MAX).set(content);
  // The length is right, so these fail only if the client has left.
  free(write(stream, start, content.length));
  dropStream(stream);
  free(finish(body, 0, 0));
  return true;
}

/** Reads a `result` with a resource. Returns -1 for an error. */
function takeHandle(address: number): number {
  const words = new Int32Array(memory.buffer, address, 2);
  const handle = words[0] & 0xff ? -1 : words[1];
  free(address);
  return handle;
}

/** Reads an `option<string>`. */
function takeText(address: number): string | undefined {
  const words = new Int32Array(memory.buffer, address, 3);
  let text: string | undefined;
  if (words[0] & 0xff && words[2] > 0) {
    text = decoder.decode(new Uint8Array(memory.buffer, words[1], words[2]));
    free(words[1]);
  }
  free(address);
  return text;
}
