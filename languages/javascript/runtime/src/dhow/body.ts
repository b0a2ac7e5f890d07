// The body of a request or response. Streams are slow in this engine, so one is created only on demand.

import { type Bytes, concat, decoder, encoder, view } from "./bytes.js";
import { encodeForm, parseForm } from "./form.js";
import type { Headers } from "./headers.js";

/** A source of chunks, such as the reader of a stream. */
export interface Reader {
  read(): Promise<{ done: boolean; value?: Uint8Array }>;
  cancel(reason?: unknown): Promise<void>;
}

export type Content = Bytes | Blob | ReadableStream<Uint8Array> | Reader | null;

/** The streams that have had a consumer. The engine does not reveal which were read. */
export const usedStreams = new WeakSet<object>();

export abstract class Body {
  _content: Content = null;
  _isUsed = false;

  abstract readonly headers: Headers;

  get body(): ReadableStream<Uint8Array> | null {
    if (this._content === null) return null;
    this._content = streamOf(this._content);
    if (this._isUsed && !this._content.locked) this._content.getReader();
    return this._content;
  }

  get bodyUsed(): boolean {
    return this._isUsed || usedStreams.has(this._content as object);
  }

  async bytes(): Promise<Bytes> {
    const reader = readerOf(this._take() ?? new Uint8Array());
    const chunks: Uint8Array[] = [];
    for (let next = await reader.read(); !next.done; next = await reader.read())
      chunks.push(checkChunk(next.value));
    return concat(chunks);
  }

  async arrayBuffer(): Promise<ArrayBuffer> {
    return (await this.bytes()).buffer;
  }

  async text(): Promise<string> {
    return decoder.decode(await this.bytes());
  }

  async json(): Promise<unknown> {
    return JSON.parse(await this.text());
  }

  async blob(): Promise<Blob> {
    return new Blob([await this.bytes()], {
      type: this.headers.get("content-type") ?? "",
    });
  }

  async formData(): Promise<FormData> {
    return parseForm(
      await this.bytes(),
      this.headers.get("content-type") ?? "",
    );
  }

  /** Sets the content, and its type unless the headers have one. */
  _fill(given: BodyInit): void {
    let type = "";
    if (typeof given === "string") {
      this._content = encoder.encode(given);
      type = "text/plain;charset=UTF-8";
    } else if (given instanceof ReadableStream) {
      this._content = given;
      this._checkUnused();
    } else if (given instanceof ArrayBuffer || ArrayBuffer.isView(given)) {
      this._content = view(given).slice();
    } else if (given instanceof Blob || given instanceof FormData) {
      this._content = given instanceof Blob ? given : encodeForm(given);
      type = this._content.type;
    } else if (given instanceof URLSearchParams) {
      this._content = encoder.encode(`${given}`);
      type = "application/x-www-form-urlencoded;charset=UTF-8";
    } else if (given[Symbol.asyncIterator]) {
      throw new TypeError(
        "an async iterable cannot be a body: use a ReadableStream",
      );
    } else {
      this._fill(`${given}`);
    }
    if (type && !this.headers._fields.has("content-type"))
      this.headers._fields.set("content-type", [type]);
  }

  _take(): Content {
    this._checkUnused();
    this._isUsed = this._content !== null;
    return this._content;
  }

  _copy(): Content {
    this._checkUnused();
    const content = this._content;
    if (content === null || lengthOf(content) !== undefined) return content;
    const [own, copy] = streamOf(content).tee();
    this._content = own;
    return copy;
  }

  _checkUnused(): void {
    if (this.bodyUsed || (this._content as ReadableStream | null)?.locked)
      throw new TypeError("the body has already been read");
  }
}

/** Returns `undefined` for streamed content, which can be read only once. */
export function lengthOf(content: Content): number | undefined {
  if (content instanceof Uint8Array) return content.length;
  if (content instanceof Blob) return content.size;
  return content === null ? 0 : undefined;
}

export function readerOf(content: NonNullable<Content>): Reader {
  if (content instanceof ReadableStream) return content.getReader();
  if ("read" in content) return content;
  let done = lengthOf(content) === 0;
  return {
    async read() {
      if (done) return { done };
      done = true;
      return {
        done: false,
        value:
          content instanceof Blob ? view(await content.arrayBuffer()) : content,
      };
    },
    async cancel() {},
  };
}

export function streamOf(
  content: NonNullable<Content>,
): ReadableStream<Uint8Array> {
  if (content instanceof ReadableStream) return content;
  // Clones share their bytes, and the stream's consumer may change them.
  const reader = readerOf(
    content instanceof Uint8Array ? content.slice() : content,
  );
  let isCanceled = false;
  const source: UnderlyingDefaultSource<Uint8Array> = {
    async pull(controller) {
      const { value } = await reader.read();
      if (isCanceled) return;
      if (value) controller.enqueue(value);
      else controller.close();
    },
    cancel(reason) {
      isCanceled = true;
      return reader.cancel(reason);
    },
  };
  return new ReadableStream(source, { highWaterMark: 0 });
}

export function checkChunk(chunk: unknown): Uint8Array {
  if (chunk instanceof Uint8Array) return chunk;
  throw new TypeError("the chunks of a body must be of type Uint8Array");
}
