// The globals that are not upstream's. Most are loaded at their first use.

import { Blob, File } from "node:buffer";
import { builtin, own } from "./builtin.js";
import "./intl/methods.js";
import { KeepingRef } from "./weak.js";

const LAZY = {
  "crypto/web/index": ["crypto", "Crypto", "CryptoKey", "SubtleCrypto"],
  "intl/index": ["Intl"],
  "node:perf_hooks": ["PerformanceEntry", "PerformanceObserver"],
  "node:worker_threads": ["MessageChannel", "MessagePort"],
  "web/clone": ["structuredClone"],
  "web/compression": ["CompressionStream", "DecompressionStream"],
  "web/fetch": [
    "FormData",
    "Headers",
    "MessageEvent",
    "Request",
    "Response",
    "WebSocket",
  ],
};

for (const [module, names] of Object.entries(LAZY))
  for (const name of names)
    Object.defineProperty(globalThis, name, {
      configurable: true,
      get: () =>
        (module.startsWith("node:") ? builtin(module) : own(module))[name],
      set: (value) =>
        Object.defineProperty(globalThis, name, { value, writable: true }),
    });

Object.assign(globalThis, {
  Blob,
  File,
  WeakRef: KeepingRef,
  fetch: (input: unknown, init?: unknown): unknown =>
    own<typeof import("./web/fetch.js")>("web/fetch").fetch(input, init),
});
