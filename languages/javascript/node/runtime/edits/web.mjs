// The globals that Node.js shares with the web.

import { hooks } from "../make/edit.mjs";

const builtin = "wasm-rquickjs/skeleton/src/builtin";

/** @type {import("../make/edit.mjs").Edit[]} */
export default [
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
      hooks("web"),
      // Otherwise a temporary `Request` stops following its signal.
      [
        "this[_controllerSignal] = new AbortSignal(INTERNAL_TOKEN);",
        "$& Object.defineProperty(this.signal, _controllerSignal, { value: this });",
      ],
      [/(?<=call\(this, event\);\s+)\} catch \(e\) \{/g, "$& dhow.rethrow(e);"],
      [
        "item.listener.call(this, event)",
        "dhow.callListener(item.listener, this, event)",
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
      hooks("web"),
      [
        /if \(this\.#closed \|\| this\.#pendingClose\) \{\s+return;\s+\}\s+this\.#queue\.push.*/,
        "dhow.enqueue(this.#queue, this._isClosed(), ...arguments);",
      ],
      [/^ {4}start\(\) \{/m, "$& this._enqueueDelivery();"],
      [
        /(?<=while \()this\.#queue\.length > 0/,
        "dhow.canDeliver(this.#queue, this.#onmessage, this.#listeners.message)",
      ],
      [/^ +(addListener\(this\.|this\.#onmessage = )/gm, "this.start(); $&"],
    ],
  },
];
