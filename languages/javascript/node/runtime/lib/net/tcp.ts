// Node's binding of libuv's TCP handle. A method returns 0, or the negative number of an error.

import { Buffer } from "node:buffer";
import type { AddressInfo, DropArgument } from "node:net";
import { setImmediate } from "node:timers";
import { status } from "../deno/errno.js";
import { type Context, getContext, setContext } from "../native/engine.js";
import { Socket } from "../native/tcp.js";
import { Handle } from "../process/loop.js";
import { unsupported } from "../unsupported.js";

/** The size of a read, as in libuv. Writes are copied in such pieces, so a slow client holds no second copy. */
const PIECE_BYTES = 64 << 10;

/** Connections accepted in one turn of the event loop. Others wait for the next turn. */
const ACCEPTS_MAX = 16;

/** The most that a Pod gets. Beyond a backlog, Linux lets clients wait, but a Pod's network refuses them. */
const BACKLOG = 4096;

export const constants = { UV_TCP_IPV6ONLY: 1, UV_TCP_REUSEPORT: 2 };

/** The results of the last operation. */
export const streamBaseState = [0, 0, 0];
export const [kArrayBufferOffset, kBytesWritten, kLastWriteWasAsync] = [
  0, 1, 2,
];

class Request {
  declare oncomplete?: (status: number, ...results: unknown[]) => void;
  declare context: Context;
}

export {
  Request as ShutdownWrap,
  Request as TCPConnectWrap,
  Request as WriteWrap,
};

export function setupListenWrap(): void {}

export class TCP {
  bytesRead = 0;
  bytesWritten = 0;
  writeQueueSize = 0;
  declare onread: (data: ArrayBuffer | undefined, result: number) => void;
  declare onconnection: (status: number, client?: TCP) => void;

  #handle = new Handle(() => this.#ready());
  #socket = new Socket(this.#handle.id);
  #context = getContext();
  #referenced = true;
  #input: "stopped" | "listening" | "reading" | "ended" = "stopped";
  #userBuffer?: Uint8Array;
  #connect?: Request;
  #write?: Request;
  /** The part of the current write that is not staged yet. */
  #queue: Uint8Array[] = [];

  bind(host: string, port: number, flags = 0): number {
    if (flags & constants.UV_TCP_IPV6ONLY && host === "::")
      throw unsupported("The option `ipv6Only`");
    return status(this.#socket.bind(host, port));
  }

  listen(): number {
    const error = this.#socket.listen(BACKLOG);
    if (!error) this.#input = "listening";
    this.#update();
    return status(error);
  }

  connect(request: Request, host: string, port: number): number {
    // Linux takes the unspecified address for the loopback address, and WASI refuses it.
    const error = this.#socket.startConnect(
      host === "0.0.0.0" ? "127.0.0.1" : host === "::" ? "::1" : host,
      port,
    );
    if (error)
      setImmediate(() => request.oncomplete?.(status(error), this, request));
    else this.#connect = request;
    this.#update();
    return 0;
  }

  readStart(): number {
    if (this.#input === "stopped") this.#input = "reading";
    return this.#update();
  }

  readStop(): number {
    if (this.#input === "reading") this.#input = "stopped";
    return this.#update();
  }

  useUserBuffer(buffer: Uint8Array): void {
    this.#userBuffer = buffer;
  }

  writeBuffer(request: Request, data: Uint8Array): number {
    return this.#send(request, this.#add(data, undefined, 0));
  }

  writeUtf8String(request: Request, text: string): number {
    return this.#send(request, this.#add(text, "utf8", 0));
  }

  writeLatin1String(request: Request, text: string): number {
    return this.#send(request, this.#add(text, "latin1", 0));
  }

  writeUcs2String(request: Request, text: string): number {
    return this.#send(request, this.#add(text, "ucs2", 0));
  }

  /** Unless all chunks are buffers, each is followed by its encoding. */
  writev(
    request: Request,
    chunks: (string | Uint8Array)[],
    allBuffers: boolean,
  ): number {
    let bytes = 0;
    for (let index = 0; index < chunks.length; index += allBuffers ? 1 : 2)
      bytes += this.#add(
        chunks[index],
        chunks[index + 1] as BufferEncoding,
        bytes,
      );
    return this.#send(request, bytes);
  }

  shutdown(request: Request): number {
    const error = this.#socket.shutdown();
    if (!error) setImmediate(() => request.oncomplete?.(0));
    return status(error);
  }

  close(callback?: () => void): void {
    const write = this.#write;
    this.#connect = this.#write = undefined;
    this.#input = "ended";
    this.#queue = [];
    this.#socket.close();
    this.#handle.close();
    if (write) setImmediate(() => write.oncomplete?.(status("ECANCELED")));
    if (callback) setImmediate(callback);
  }

  setKeepAlive(on: boolean, idleSeconds: number): number {
    return status(this.#socket.setKeepAlive(on, Math.max(idleSeconds, 0)));
  }

  getsockname(out: Partial<AddressInfo>): number {
    return describe(this.#socket.localAddress(), out);
  }

  getpeername(out: Partial<AddressInfo>): number {
    return describe(this.#socket.remoteAddress(), out);
  }

  /** Returns the argument of a server's event `drop`. */
  addresses(): DropArgument {
    const [local, remote]: Partial<AddressInfo>[] = [{}, {}];
    this.getsockname(local);
    this.getpeername(remote);
    return {
      localAddress: local.address,
      localPort: local.port,
      localFamily: local.family,
      remoteAddress: remote.address,
      remotePort: remote.port,
      remoteFamily: remote.family,
    };
  }

  ref(): void {
    this.#referenced = true;
    this.#update();
  }

  unref(): void {
    this.#referenced = false;
    this.#update();
  }

  hasRef(): boolean {
    return this.#referenced;
  }

  /** An agent calls it when it gives the connection to another request. */
  asyncReset(): void {
    this.#context = getContext();
  }

  getAsyncId(): void {}

  getProviderType(): void {}

  /** Tells the event loop what the handle waits for. */
  #update(): 0 {
    const reading = this.#input === "reading";
    const waiting =
      this.#referenced && (reading || this.#input === "listening");
    this.#socket.watchInput(reading);
    this.#handle.keepAlive(
      waiting || this.#connect !== undefined || this.#write !== undefined,
    );
    return 0;
  }

  #ready(): void {
    if (this.#write) this.#continueWrite(this.#write);
    setContext(this.#context);
    if (this.#connect) this.#finishConnect(this.#connect);
    else if (this.#input === "reading") this.#read();
    else this.#accept();
  }

  #accept(): void {
    for (
      let count = 0;
      count < ACCEPTS_MAX && this.#input === "listening";
      count++
    ) {
      const client = new TCP();
      const socket = this.#socket.accept(client.#handle.id);
      if (typeof socket === "string") {
        // An error concerns one connection, and must not end the server.
        client.close();
        return;
      }
      client.#socket = socket;
      this.onconnection(0, client);
    }
  }

  #finishConnect(request: Request): void {
    const error = this.#socket.finishConnect();
    if (error === "EAGAIN") return;
    this.#connect = undefined;
    this.#update();
    request.oncomplete?.(status(error), this, request, true, true);
  }

  #read(): void {
    const data = this.#socket.read(this.#userBuffer?.length ?? PIECE_BYTES);
    if (typeof data !== "string") {
      this.bytesRead += data.byteLength;
      this.#userBuffer?.set(new Uint8Array(data));
      this.onread(data, data.byteLength);
    } else if (data !== "EAGAIN") {
      this.#input = "ended";
      this.#update();
      this.onread(undefined, status(data));
    }
  }

  /** Adds a chunk to a write that has `before` bytes, and returns its size. */
  #add(
    chunk: string | Uint8Array,
    encoding: BufferEncoding | undefined,
    before: number,
  ): number {
    if (chunk.length === 0) return 0;
    const small = before + chunk.length <= PIECE_BYTES;
    if (typeof chunk === "string") {
      if (
        small &&
        (encoding === "utf8" || encoding === "latin1") &&
        this.#socket.stageAscii(chunk)
      )
        return chunk.length;
      chunk = Buffer.from(chunk, encoding);
    }
    if (small) this.#socket.stage(chunk);
    else {
      for (let at = 0; at < chunk.length; at += PIECE_BYTES)
        this.#queue.push(chunk.subarray(at, at + PIECE_BYTES));
      this.writeQueueSize += chunk.length;
    }
    return chunk.length;
  }

  #send(request: Request, bytes: number): number {
    const error = this.#flush();
    this.bytesWritten += bytes;
    streamBaseState[kBytesWritten] = bytes;
    streamBaseState[kLastWriteWasAsync] = error === "EAGAIN" ? 1 : 0;
    if (error !== "EAGAIN") return status(error);
    request.context = getContext();
    this.#write = request;
    return this.#update();
  }

  #continueWrite(request: Request): void {
    const error = this.#flush();
    if (error === "EAGAIN") return;
    this.#write = undefined;
    this.#update();
    setContext(request.context);
    request.oncomplete?.(status(error));
  }

  #flush(): string | undefined {
    const queue = this.#queue;
    let error = this.#socket.flush();
    let taken = 0;
    while (!error && taken < queue.length) {
      for (
        const goal = this.writeQueueSize - PIECE_BYTES;
        this.writeQueueSize > goal && taken < queue.length;
        taken++
      ) {
        this.#socket.stage(queue[taken]);
        this.writeQueueSize -= queue[taken].length;
      }
      error = this.#socket.flush();
    }
    if (taken > 0) this.#queue = queue.slice(taken);
    return error;
  }
}

const { bind, connect, writeLatin1String } = TCP.prototype;
Object.assign(TCP.prototype, {
  bind6: bind,
  bindWithFlags: bind,
  connect6: connect,
  writeAsciiString: writeLatin1String,
});

function describe(
  found: [string, number] | undefined,
  out: Partial<AddressInfo>,
): number {
  if (!found) return status("ENOTCONN");
  out.address = found[0];
  out.family = found[0].includes(":") ? "IPv6" : "IPv4";
  out.port = found[1];
  return 0;
}
