// The globals that Node.js shares with the web.

const builtin = "wasm-rquickjs/skeleton/src/builtin";

/** @type {import("../make/sources.mjs").Edit[]} */
export default [
  {
    reason:
      "`structuredClone` changed the kinds of errors, took the key `__proto__` for a prototype, and copied bytes one by one.",
    test: "modules.js",
    file: `${builtin}/structured_clone.js`,
    replace: [
      [
        "{name: type, message}",
        "{name: /^(Eval|Range|Reference|Syntax|Type|URI)Error$/.test(value.name) ? value.name : 'Error', message, stack: value.stack, cause: Object.hasOwn(value, 'cause') && [pair(value.cause)]}",
      ],
      [
        "new env[name](message)",
        "Object.defineProperty(new env[name](message, value.cause && { cause: unpair(value.cause[0]) }), 'stack', { value: value.stack, writable: true, configurable: true })",
      ],
      [
        "object[unpair(key)] = unpair(index)",
        "Object.defineProperty(object, unpair(key), { value: unpair(index), writable: true, enumerable: true, configurable: true })",
      ],
      ["[...spread]", "spread"],
      ["value.toISOString()", "value.getTime()"],
      [
        "new TypeError('unable to serialize ' + type)",
        "new DOMException(String(value) + ' could not be cloned.', 'DataCloneError')",
      ],
      [
        "case 'Boolean':",
        "case 'Blob': case 'File': return as([CUSTOM, value], value); case 'Promise': case 'WeakMap': case 'WeakSet': return pair(Symbol(type)); $&",
      ],
    ],
  },
  {
    reason:
      "`TextEncoder` threw for half of a surrogate pair, which any client can send.",
    test: "modules.js",
    file: `${builtin}/encoding.js`,
    replace: [
      [/(encodingNative\.encode(?:_into)?\()([^,)]*)/g, "$1$2.toWellFormed()"],
    ],
  },
  {
    reason:
      "An `AbortSignal` was no `EventTarget`, and hid the errors of its listeners.",
    test: "modules.js",
    file: `${builtin}/abort_controller.js`,
    replace: [
      // Otherwise a temporary `Request` stops following its signal.
      [
        "this[_controllerSignal] = new AbortSignal(INTERNAL_TOKEN);",
        "$& Object.defineProperty(this.signal, _controllerSignal, { value: this });",
      ],
      [
        /(?<=call\(this, event\);\s+)\} catch \(e\) \{/g,
        "$& process.nextTick(() => { throw e; });",
      ],
      [
        "item.listener.call(this, event)",
        "typeof item.listener === 'function' ? $& : item.listener.handleEvent(event)",
      ],
      [
        /$/,
        "import { EventTarget as Target } from 'node:events'; Object.setPrototypeOf(AbortSignal.prototype, Target.prototype);",
      ],
    ],
  },
  {
    reason: "A `MessagePort` lost the messages that came before its listener.",
    test: "modules.js",
    file: `${builtin}/worker_threads.js`,
    replace: [
      [/this\.#queue\.push.*/, "$& this.start(); } start() {"],
      [/^ {4}start\(\) \{\}/m, ""],
      [
        "while (this.#queue.length > 0",
        "$& && (this.#onmessage || this.#listeners.message.length > 0)",
      ],
      [/^ +(addListener\(this\.|this\.#onmessage = )/gm, "this.start(); $&"],
    ],
  },
];
