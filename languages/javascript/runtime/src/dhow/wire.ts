// Moves headers and bodies to and from `wasi:http`, for both the server and `fetch`.

import {
  Fields,
  type Incoming,
  type IncomingBody,
  type InputStream,
  OutgoingBody,
  type OutputStream,
} from "wasi:http/types@0.2.10";
import { drop, freeArguments, payloadOf } from "./bindings.js";
import { checkChunk, type Reader } from "./body.js";
import { fromLatin1, toLatin1 } from "./bytes.js";
import { Headers } from "./headers.js";
import { close, ready } from "./loop.js";

const READ_BYTES = 65536n;

/** The node manages connections, and refuses these headers. */
const NODE_HEADERS = new Set([
  "connection",
  "host",
  "http2-settings",
  "keep-alive",
  "proxy-authenticate",
  "proxy-authorization",
  "proxy-connection",
  "te",
  "transfer-encoding",
  "upgrade",
]);

/** Returns names and values in turn. A known `length` replaces the header `Content-Length`. */
export function flatten(
  headers: Headers,
  length: number | undefined,
): string[] {
  const fields = length === undefined ? [] : ["content-length", `${length}`];
  headers._fields.forEach((values, name) => {
    if (
      NODE_HEADERS.has(name) ||
      (name === "content-length" && length !== undefined)
    )
      return;
    if (name === "set-cookie")
      for (const value of values) fields.push(name, value);
    else fields.push(name, values.join(name === "cookie" ? "; " : ", "));
  });
  return fields;
}

export function toFields(fields: string[]): Fields {
  const list: [string, Uint8Array][] = [];
  for (let index = 0; index < fields.length; index += 2)
    list.push([fields[index], toLatin1(fields[index + 1])]);
  try {
    return Fields.fromList(list);
  } catch (error) {
    throw new TypeError(
      `the node refused the headers: ${payloadOf(error).tag}`,
    );
  }
}

/** Owns a received request or response, and reads its body. */
export class Received implements Reader {
  declare private message: Incoming | undefined;
  declare private body: IncomingBody | undefined;
  declare private stream: InputStream | undefined;
  declare private reason: unknown;
  declare onEnd: (() => void) | undefined;

  constructor(message: Incoming) {
    this.message = message;
  }

  headers(): Headers {
    const fields = this.open().headers();
    const headers = new Headers();
    for (const entry of fields.entries())
      headers._add(entry[0], fromLatin1(entry[1]));
    drop(fields);
    return headers;
  }

  async read(): ReturnType<Reader["read"]> {
    for (;;) {
      const message = this.open();
      this.body ??= message.consume();
      this.stream ??= this.body.stream();
      try {
        // The bindings have their own realm, whose arrays fail `instanceof`.
        const value = new Uint8Array(this.stream.read(READ_BYTES));
        if (value.length > 0) return { done: false, value };
      } catch (error) {
        const failure = streamFailure(error);
        this.onEnd?.();
        if (failure) throw new TypeError(`the body is incomplete: ${failure}`);
        return { done: true };
      }
      await ready(this.stream);
    }
  }

  async cancel(): Promise<void> {
    this.onEnd?.();
  }

  /** Makes present and later reads fail with `reason`. */
  close(reason?: unknown): void {
    if (!this.message) return;
    if (this.stream) {
      close(this.stream);
      drop(this.body);
    }
    drop(this.message);
    this.message = undefined;
    this.reason = reason;
  }

  private open(): Incoming {
    if (this.message) return this.message;
    throw (
      this.reason ??
      new TypeError("this message belongs to a request that has ended")
    );
  }
}

/** Owns the body of a request or response that is being sent. */
export class Sender {
  private body: OutgoingBody;
  private reader: Reader;
  private stream: OutputStream | undefined;

  constructor(body: OutgoingBody, reader: Reader) {
    this.body = body;
    this.reader = reader;
    this.stream = body.write();
  }

  /** Returns false if the peer has left. Throws if the content fails, and the peer then sees an incomplete body. */
  async send(): Promise<boolean> {
    try {
      for (
        let next = await this.reader.read();
        !next.done;
        next = await this.reader.read()
      ) {
        if (!(await this.write(checkChunk(next.value)))) return false;
      }
      if (!this.stream) return false;
      close(this.stream);
      this.stream = undefined;
      finish(this.body);
      return true;
    } finally {
      this.abort();
    }
  }

  abort(): void {
    if (!this.stream) return;
    close(this.stream);
    this.stream = undefined;
    drop(this.body);
    // A failed stream rejects with the error that `send` throws.
    this.reader.cancel().catch(() => {});
  }

  private async write(chunk: Uint8Array): Promise<boolean> {
    try {
      for (let offset = 0; this.stream && offset < chunk.length;) {
        const room = Number(this.stream.checkWrite());
        if (room === 0) await ready(this.stream);
        else this.stream.write(chunk.subarray(offset, offset + room));
        offset += room;
        freeArguments();
      }
      return this.stream !== undefined;
    } catch (error) {
      const failure = streamFailure(error);
      if (failure) throw new TypeError(`cannot send the body: ${failure}`);
      return false;
    }
  }
}

function finish(body: OutgoingBody): void {
  try {
    OutgoingBody.finish(body);
  } catch (error) {
    throw new TypeError(
      `the body does not match its Content-Length: ${payloadOf(error).tag}`,
    );
  }
}

/** Returns `undefined` if the stream is only closed. */
function streamFailure(error: unknown): string | undefined {
  const { val } = payloadOf<{ toDebugString(): string } | undefined>(error);
  const text = val?.toDebugString();
  drop(val);
  return text;
}
