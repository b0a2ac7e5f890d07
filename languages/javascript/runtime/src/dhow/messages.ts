// `Request` and `Response` of the Fetch standard.

import { Body } from "./body.js";
import { Headers, type HeadersInit, TOKEN } from "./headers.js";

export type RequestOptions = Omit<RequestInit, "headers"> & {
  headers?: HeadersInit;
};
type ResponseOptions = Omit<ResponseInit, "headers"> & {
  headers?: HeadersInit;
};

export const REDIRECTS = [301, 302, 303, 307, 308];
export const WITHOUT_BODY = [204, 205, 304];

export class Request extends Body {
  declare url: string;
  declare method: string;
  declare redirect: RequestRedirect;
  // Most handlers use neither of these, so a function can supply them on demand.
  declare _headers: Headers | (() => Headers);
  declare _signal: AbortSignal | (() => AbortSignal) | null | undefined;

  constructor(input: Request | URL | string, init?: RequestOptions | null) {
    super();
    const base = input instanceof Request ? input : undefined;
    this.url = base?.url ?? new URL(`${input}`).href;
    this.method =
      init?.method === undefined
        ? (base?.method ?? "GET")
        : checkMethod(init.method);
    this.redirect = init?.redirect ?? base?.redirect ?? "follow";
    this._signal = init?.signal === undefined ? base?._signal : init.signal;
    this._headers = new Headers(init?.headers ?? base?.headers);
    if (!init && !base) return;
    if (init?.integrity)
      throw new TypeError("the option `integrity` is not supported");
    if (!["follow", "manual", "error"].includes(this.redirect))
      throw new TypeError(`invalid redirect mode \`${this.redirect}\``);
    if (init instanceof Request && init._content) this._content = init._take();
    else if (init?.body != null) this._fill(init.body);
    else if (base) this._content = base._take();
    if (this._content && (this.method === "GET" || this.method === "HEAD"))
      throw new TypeError(`a ${this.method} request cannot have a body`);
  }

  get headers(): Headers {
    if (typeof this._headers === "function") this._headers = this._headers();
    return this._headers;
  }

  get signal(): AbortSignal {
    if (typeof this._signal === "function") this._signal = this._signal();
    this._signal ??= new AbortController().signal;
    return this._signal;
  }

  clone(): Request {
    return Object.assign(new Request(this.url), this, {
      _headers: new Headers(this.headers),
      _content: this._copy(),
    });
  }

  get [Symbol.toStringTag](): string {
    return "Request";
  }
}

export class Response extends Body {
  declare status: number;
  declare statusText: string;
  declare headers: Headers;
  type: ResponseType = "default";
  url = "";
  redirected = false;

  constructor(body?: BodyInit | null, init?: ResponseOptions | null) {
    super();
    this.status = (init?.status ?? 200) | 0;
    this.statusText = init?.statusText ?? "";
    this.headers = new Headers(init?.headers);
    if (this.status < 200 || this.status > 599)
      throw new RangeError(
        `the status ${init?.status} is not between 200 and 599`,
      );
    if (body == null) return;
    if (WITHOUT_BODY.includes(this.status))
      throw new TypeError(
        `a response with the status ${this.status} cannot have a body`,
      );
    this._fill(body);
  }

  static json(value: unknown, init?: ResponseOptions): Response {
    const text = JSON.stringify(value);
    if (text === undefined) throw new TypeError("the value has no JSON form");
    const headers = new Headers(init?.headers);
    if (!headers.has("content-type"))
      headers.set("content-type", "application/json");
    return new Response(text, {
      status: init?.status,
      statusText: init?.statusText,
      headers,
    });
  }

  static redirect(url: URL | string, status = 302): Response {
    if (!REDIRECTS.includes(status))
      throw new RangeError(`the status ${status} is not a redirect`);
    return new Response(null, {
      status,
      headers: { location: new URL(url).href },
    });
  }

  static error(): Response {
    return Object.assign(new Response(), { status: 0, type: "error" });
  }

  get ok(): boolean {
    return this.status >= 200 && this.status < 300;
  }

  clone(): Response {
    return Object.assign(new Response(), this, {
      headers: new Headers(this.headers),
      _content: this._copy(),
    });
  }

  get [Symbol.toStringTag](): string {
    return "Response";
  }
}

function checkMethod(method: string): string {
  if (!TOKEN.test(method)) throw new TypeError(`invalid method \`${method}\``);
  return /^(delete|get|head|options|post|put)$/i.test(method)
    ? method.toUpperCase()
    : method;
}
