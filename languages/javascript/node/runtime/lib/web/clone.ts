// `structuredClone`.

import { ERR_INVALID_ARG_TYPE } from "__wasm_rquickjs_builtin/internal/errors";
import { unsupported } from "../unsupported.js";

/** The method by which an object with hidden state clones itself. Upstream's modules use it too. */
const CLONE = Symbol.for("__wasm_rquickjs.structuredClone");
const ERRORS = [
  EvalError,
  RangeError,
  ReferenceError,
  SyntaxError,
  TypeError,
  URIError,
];
const UNCLONEABLE =
  /^(Promise|Symbol|URL(SearchParams)?|Weak(Map|Ref|Set)|Headers|Request|Response|FormData|\w+Stream|\w*Generator|.*Iterator)$/;
/** A subclass of these may have a tag of its own. */
const BASES = [Date, Error, Map, RegExp, Set];

type Copies = Map<object, object>;
type View = new (
  buffer: ArrayBufferLike,
  offset: number,
  length: number,
) => object;

export function structuredClone(
  ...args: [unknown?, { transfer?: Iterable<unknown> }?]
): unknown {
  if (args.length === 0)
    throw Object.assign(
      new TypeError('The "value" argument must be specified'),
      { code: "ERR_MISSING_ARGS" },
    );
  const [value, options] = args;
  if (typeof (options ?? {}) !== "object")
    throw new ERR_INVALID_ARG_TYPE("options", "object", options);
  const transfer = [...(options?.transfer ?? [])];
  if (!transfer.every((it) => it instanceof ArrayBuffer))
    throw unsupported("Transferring anything but an `ArrayBuffer`");
  if (
    new Set(transfer).size < transfer.length ||
    transfer.some((it) => it.detached)
  )
    throw uncloneable("A detached ArrayBuffer");
  const copy = clone(value, new Map());
  for (const buffer of transfer) buffer.transfer(0);
  return copy;
}

function clone(value: unknown, copies: Copies): unknown {
  if (typeof value === "function" || typeof value === "symbol")
    throw uncloneable(String(value));
  if (typeof value !== "object" || value === null) return value;
  const known = copies.get(value);
  if (known) return known;
  const whole = cloneWhole(value, copies);
  const copy = whole ?? emptyLike(value);
  copies.set(value, copy);
  if (!whole) fill(copy, value, (it) => clone(it, copies));
  return copy;
}

/** Copies an object that cannot contain itself, and returns nothing for any other. */
function cloneWhole(value: object, copies: Copies): object | undefined {
  if (Array.isArray(value)) return undefined;
  if (CLONE in value) return (value[CLONE] as () => object)();
  if (value instanceof DOMException)
    return new DOMException(value.message, value.name);
  const kind = kindOf(value);
  if (ArrayBuffer.isView(value)) {
    const buffer = clone(value.buffer, copies) as ArrayBufferLike;
    const length =
      value instanceof DataView
        ? value.byteLength
        : (value as Uint8Array).length;
    return new (Reflect.get(globalThis, kind) as View)(
      buffer,
      value.byteOffset,
      length,
    );
  }
  switch (kind) {
    case "Object":
      return undefined;
    case "ArrayBuffer":
      if ((value as ArrayBuffer).detached)
        throw uncloneable("A detached ArrayBuffer");
      if ((value as ArrayBuffer).resizable)
        throw unsupported("Cloning a resizable `ArrayBuffer`");
      return (value as ArrayBuffer).slice(0);
    case "BigInt":
    case "Boolean":
    case "Number":
    case "String":
      return Object(value.valueOf());
    case "Blob":
    case "File":
    case "SharedArrayBuffer":
      return value;
    case "Date":
      return new Date(value as Date);
    case "RegExp":
      return new RegExp(value as RegExp);
  }
  if (UNCLONEABLE.test(kind)) throw uncloneable(`#<${kind}>`);
}

function emptyLike(value: object): object {
  if (Array.isArray(value)) return new Array(value.length);
  const kind = kindOf(value);
  if (kind === "Map") return new Map();
  if (kind === "Set") return new Set();
  if (kind !== "Error") return {};
  const { name, message, stack } = value as Error;
  const type = ERRORS.find((it) => it.name === name) ?? Error;
  return define(new type(message), "stack", stack, { enumerable: false });
}

function fill(
  copy: object,
  value: object,
  deep: (it: unknown) => unknown,
): void {
  if (copy instanceof Map)
    for (const [key, item] of value as typeof copy)
      copy.set(deep(key), deep(item));
  else if (copy instanceof Set)
    for (const item of value as typeof copy) copy.add(deep(item));
  else if (!(copy instanceof Error))
    for (const [key, item] of Object.entries(value))
      define(copy, key, deep(item), { enumerable: true });
  else if (Object.hasOwn(value, "cause"))
    define(copy, "cause", deep((value as Error).cause), { enumerable: false });
}

/** An assignment would take the key `__proto__` for the prototype. */
function define(
  object: object,
  key: string,
  value: unknown,
  { enumerable }: { enumerable: boolean },
): object {
  return Object.defineProperty(object, key, {
    value,
    enumerable,
    configurable: true,
    writable: true,
  });
}

/** Unlike `instanceof`, this also knows the objects of a context of `vm`. */
function kindOf(value: object): string {
  const tag = Object.prototype.toString.call(value);
  const base =
    Symbol.toStringTag in value && BASES.find((it) => value instanceof it);
  return base ? base.name : tag.slice("[object ".length, -1);
}

function uncloneable(what: string): DOMException {
  return new DOMException(`${what} could not be cloned.`, "DataCloneError");
}
