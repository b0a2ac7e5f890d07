// Reads the request line and sends short responses through the Canonical ABI itself. The generated bindings are
// interpreted, and take longer for these calls than a small application takes for its whole request.

import type { IncomingRequest } from "wasi:http/types@0.2.10";
import { allocate, internal } from "./bindings.js";
import { decoder, encoder } from "./bytes.js";

/** Returns a handle, or the address of a result, which the engine frees when the request ends. */
type Import = (...values: (number | bigint)[]) => number;

const http = (name: string): Import =>
  internal(`$import_wasi_http_types_0_2_10$${name}`);
const getMethod = http("incomingRequest$method$method");
const getScheme = http("incomingRequest$method$scheme");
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

/** The cases of the variant `method`, without the last one, `other`. */
const METHODS = "GET HEAD POST PUT DELETE CONNECT OPTIONS TRACE PATCH".split(
  " ",
);

/** A view of the memory, which is replaced when the memory has grown past it. */
let words = new Int32Array();

export function methodOf(request: IncomingRequest): string {
  const at = locate(getMethod(Reflect.get(request, HANDLE)));
  return METHODS[words[at] & 0xff] ?? textAt(at + 1);
}

export function schemeOf(request: IncomingRequest): string {
  const at = locate(getScheme(Reflect.get(request, HANDLE)));
  return words[at] & 0xff && (words[at + 1] & 0xff) === 1 ? "https" : "http";
}

export function authorityOf(request: IncomingRequest): string | undefined {
  return optionalText(getAuthority(Reflect.get(request, HANDLE)));
}

export function pathOf(request: IncomingRequest): string | undefined {
  return optionalText(getPath(Reflect.get(request, HANDLE)));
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
  const headers = handleOf(newFields(start + BYTES_MAX, fields.length >> 1));
  if (headers < 0) return false;
  const response = newResponse(headers);
  if (status !== 200) setStatus(response, status | 0);
  const body = handleOf(getBody(response));
  const stream = handleOf(getStream(body));
  registry.unregister(out);
  setResponse(Reflect.get(out, HANDLE), 0, response, 0, 0n, 0, 0, 0, 0);
  new Uint8Array(memory.buffer, start, BYTES_MAX).set(content);
  // The length is right, so these fail only if the client has left.
  write(stream, start, content.length);
  dropStream(stream);
  finish(body, 0, 0);
  return true;
}

/** Reads a `result` with a resource. Returns -1 for an error. */
function handleOf(address: number): number {
  const at = locate(address);
  return words[at] & 0xff ? -1 : words[at + 1];
}

function optionalText(address: number): string | undefined {
  const at = locate(address);
  return words[at] & 0xff && words[at + 2] > 0 ? textAt(at + 1) : undefined;
}

function textAt(at: number): string {
  return decoder.decode(
    new Uint8Array(memory.buffer, words[at], words[at + 1]),
  );
}

/** Returns the index in `words` of a result of up to four words. */
function locate(address: number): number {
  const at = address >>> 2;
  if (at + 4 > words.length) words = new Int32Array(memory.buffer);
  return at;
}
