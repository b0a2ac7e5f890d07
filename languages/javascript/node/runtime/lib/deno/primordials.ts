// The built-in functions under the names that Node's modules use, such as `ArrayPrototypeJoin`.

const { apply, call } = Function.prototype;

const known: Record<string, unknown> = {
  ArrayPrototypePushApply: apply.bind(Array.prototype.push),
  SafeArrayIterator: same,
  SafeMapIterator: same,
  SafeSetIterator: same,
  SafeStringIterator: same,
};

export const primordials = new Proxy(known, {
  get: (_, name: string) => (known[name] ??= find(name.replace(/^Safe/, ""))),
});

function find(name: string): unknown {
  if (name in globalThis) return Reflect.get(globalThis, name);
  const [, type, member] = /^(\w+?)Prototype(\w*)$/.exec(name) ?? [];
  const owner =
    type === "TypedArray"
      ? Object.getPrototypeOf(Uint8Array)
      : Reflect.get(globalThis, type);
  if (!owner) return findStatic(name);
  if (!member) return owner.prototype;
  const property = (part: string) =>
    Object.getOwnPropertyDescriptor(owner.prototype, key(part));
  return call.bind(
    property(member)?.value ?? property(member.replace(/^Get/, ""))?.get,
  );
}

function findStatic(name: string): unknown {
  const [, type, member] =
    /^(ArrayBuffer|BigInt|JSON|[A-Z][a-z]+)(\w+)$/.exec(name) ?? [];
  const owner = Reflect.get(globalThis, type);
  const value = owner[member] ?? owner[key(member)];
  return owner === Promise ? value.bind(owner) : value;
}

function key(member: string): string | symbol {
  if (member.startsWith("Symbol")) return findStatic(member) as symbol;
  return member[0].toLowerCase() + member.slice(1);
}

/** It is called with `new`. */
function same(iterable: unknown): object {
  return Object(iterable);
}
