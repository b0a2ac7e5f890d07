// `Headers` of the Fetch standard. As on other servers, no name is forbidden.

export type HeadersInit = Iterable<readonly string[]> | Record<string, string>;

export const TOKEN = /^[\w!#$%&'*+.^`|~-]+$/;

export class Headers {
  /** The values by lower-case name. The lists are shared between copies, and never changed. */
  _fields: Map<string, readonly string[]>;

  constructor(init?: HeadersInit) {
    this._fields = init instanceof Headers ? new Map(init._fields) : new Map();
    if (init === undefined || init instanceof Headers) return;
    if (Symbol.iterator in init) {
      for (const pair of init) {
        if (pair.length !== 2)
          throw new TypeError("a header must be a name and a value");
        this.append(pair[0], pair[1]);
      }
    } else {
      for (const name of Object.keys(init)) this.append(name, init[name]);
    }
  }

  append(name: string, value: string): void {
    this._add(checkName(name), checkValue(name, value));
  }

  _add(key: string, value: string): void {
    this._fields.set(key, this._fields.get(key)?.concat(value) ?? [value]);
  }

  set(name: string, value: string): void {
    this._fields.set(checkName(name), [checkValue(name, value)]);
  }

  get(name: string): string | null {
    const key = checkName(name);
    return this._fields.get(key)?.join(key === "cookie" ? "; " : ", ") ?? null;
  }

  getSetCookie(): string[] {
    return [...(this._fields.get("set-cookie") ?? [])];
  }

  has(name: string): boolean {
    return this._fields.has(checkName(name));
  }

  delete(name: string): void {
    this._fields.delete(checkName(name));
  }

  *entries(): IterableIterator<[string, string]> {
    for (const name of [...this._fields.keys()].sort()) {
      for (const value of name === "set-cookie"
        ? this.getSetCookie()
        : [this.get(name)]) {
        if (value !== null) yield [name, value];
      }
    }
  }

  *keys(): IterableIterator<string> {
    for (const [name] of this) yield name;
  }

  *values(): IterableIterator<string> {
    for (const [, value] of this) yield value;
  }

  forEach(
    visit: (value: string, name: string, headers: Headers) => void,
    receiver?: unknown,
  ): void {
    for (const [name, value] of this) visit.call(receiver, value, name, this);
  }

  [Symbol.iterator](): IterableIterator<[string, string]> {
    return this.entries();
  }

  get [Symbol.toStringTag](): string {
    return "Headers";
  }
}

function checkName(name: string): string {
  if (!TOKEN.test(name)) throw new TypeError(`invalid header name \`${name}\``);
  return `${name}`.toLowerCase();
}

function checkValue(name: string, value: string): string {
  const text = `${value}`;
  const trimmed =
    text.trim() === text ? text : text.replace(/^[ \t\r\n]+|[ \t\r\n]+$/g, "");
  if (/[\0\r\n\u0100-\uffff]/.test(trimmed))
    throw new TypeError(`invalid value of the header \`${name}\``);
  return trimmed;
}
