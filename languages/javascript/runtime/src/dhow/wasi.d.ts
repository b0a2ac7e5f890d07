// The parts of WASI that the adapter uses. A failed call throws an error with a `payload`.

declare module "wasi:io/poll@0.2.10" {
  export class Pollable {
    ready(): boolean;
  }
  export function poll(list: Pollable[]): Uint32Array;
}

declare module "wasi:clocks/monotonic-clock@0.2.10" {
  import type { Pollable } from "wasi:io/poll@0.2.10";
  export function subscribeDuration(nanoseconds: bigint): Pollable;
}

declare module "wasi:http/types@0.2.10" {
  import type { Pollable } from "wasi:io/poll@0.2.10";
  export type Variant = { tag: string; val?: string };
  export type Result<T> = { tag: "ok"; val: T } | { tag: "err"; val: Variant };
  export interface InputStream {
    read(length: bigint): Uint8Array<ArrayBuffer>;
    subscribe(): Pollable;
  }
  export interface OutputStream {
    checkWrite(): bigint;
    write(bytes: Uint8Array): void;
    subscribe(): Pollable;
  }
  export class Fields {
    static fromList(entries: [string, Uint8Array][]): Fields;
    entries(): [string, Uint8Array][];
  }
  export interface IncomingBody {
    stream(): InputStream;
  }
  export interface Incoming {
    headers(): Fields;
    consume(): IncomingBody;
  }
  export type IncomingRequest = Incoming;
  export interface IncomingResponse extends Incoming {
    status(): number;
  }
  export class OutgoingBody {
    static finish(body: OutgoingBody): void;
    write(): OutputStream;
  }
  export class OutgoingRequest {
    constructor(headers: Fields);
    setMethod(method: Variant): void;
    setScheme(scheme: Variant): void;
    setAuthority(authority: string): void;
    setPathWithQuery(path: string): void;
    body(): OutgoingBody;
  }
  export class OutgoingResponse {
    constructor(headers: Fields);
    setStatusCode(status: number): void;
    body(): OutgoingBody;
  }
  export const ResponseOutparam: {
    set(out: object, response: Result<OutgoingResponse>): void;
  };
}

declare module "wasi:http/outgoing-handler@0.2.10" {
  import type {
    IncomingResponse,
    OutgoingRequest,
    Result,
  } from "wasi:http/types@0.2.10";
  import type { Pollable } from "wasi:io/poll@0.2.10";
  export function handle(request: OutgoingRequest): {
    subscribe(): Pollable;
    get(): { val: Result<IncomingResponse> };
  };
}
