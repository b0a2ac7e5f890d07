// The module `fs`.

import { hooks } from "../make/edit.mjs";

const builtin = "wasm-rquickjs/skeleton/src/builtin";
const ours = "__wasm_rquickjs_builtin/dhow";

/** @type {import("../make/edit.mjs").Edit[]} */
export default [
  {
    reason:
      "Most errors of files became EIO, among them EXDEV and ENOSPC. The modes of new folders were kept in memory without a limit.",
    test: "files.js",
    file: `${builtin}/fs.rs`,
    replace: [
      [
        'obj.set("errno", errno).unwrap();',
        '$& obj.set("number", err.raw_os_error()).unwrap();',
      ],
      [/fn set_mode_override_for_path.*/, "$& return;"],
      [/fn has_excessive_js_stack_depth.*/, "$& return false;"],
    ],
  },
  {
    reason:
      "`lib/files.ts` makes the system calls. Upstream's had no standard streams or inode numbers, and moved the position at every read.",
    test: "files.js",
    file: `${builtin}/fs.js`,
    replace: [
      [/import \* as native .*/, `import native from '${ours}/files';`],
      [/if \(path\.length > 0 && path\.charAt\(0\) !== '\/'\)[^}]*\}/, ""],
      ["if (typeof path !== 'string') return false;", ""],
      [/(Number\((statObj\.\w+Ms)\) : )\2/g, "$1Math.round($2)"],
    ],
  },
  {
    reason:
      "A callback ran before other events could, and a second time if it threw.",
    test: "files.js",
    file: `${builtin}/fs.js`,
    replace: [
      // The calls keep their order, so that none uses a descriptor that is closed.
      [/setImmediate\(/g, "queueMicrotask("],
      [
        /\b(cb|callback)\((?=null|createSystemError|existsSync)/g,
        "setImmediate($1, ",
      ],
      [/(?<=catch \(err\) \{\s+)(cb|callback)\(/g, "setImmediate($1, "],
    ],
  },
  {
    reason:
      "Writes ignored their encoding, took any object for empty data, and lost the error of a stream. `statfs` made up its result.",
    test: "files.js",
    file: `${builtin}/fs.js`,
    replace: [
      hooks("fs"),
      [
        /function writeFile(Sync)?\(path, data.*/g,
        "$& validateAppendFileData(data);",
      ],
      ["fs_write_string(path, data, null", "$&, encoding"],
      ["fs_write_string(fd, bufferOrString, pos", "$&, lengthOrEncoding"],
      ["opts.decodeStrings = true;", "$& dhow.setDefaultEncoding(opts);"],
      [
        /function makeStatFsResult.*/,
        "$& throw dhow.unsupported('fs.statfs');",
      ],
      [/if \(self\.autoClose\) self\.destroy\(\);(?=\s+cb\(err\))/g, ""],
    ],
  },
  {
    reason:
      "A watcher was no `EventEmitter`, had no limit, took no URL, and missed a file that was replaced.",
    test: "files.js",
    file: `${builtin}/fs.js`,
    replace: [
      [
        /^function _scanDir.*?(?=^const _statWatchers)/ms,
        `import { FSWatcher as Watcher } from '${ours}/fs/watcher'; export let FSWatcher = Watcher;`,
      ],
      [/(?<=_start\()filename(?=, !!opts)/, "resolvedPath"],
    ],
  },
  {
    reason:
      "`fs/promises` gets the same corrections. Its streams never closed their file.",
    test: "files.js",
    file: `${builtin}/fs_promises.js`,
    replace: [
      hooks("fs"),
      [
        /import \* as native .*/,
        `import native from '${ours}/files'; import fs from 'node:fs';`,
      ],
      [
        /^export async function (copyFile|cp|lutimes|statfs)\(.*/gm,
        "$& return fs.$1Sync(...arguments);",
      ],
      [
        /^export async function (appendFile|readdir)\(.*/gm,
        "$& return dhow.$1(...arguments);",
      ],
      [/^export async function \w+\(.*?\) \{/gm, "$& await dhow.turn();"],
      [
        "async appendFile(data, options) {",
        "$& return this.writeFile(data, options);",
      ],
      [
        /for \(let i = 0; i < bytesRead; i\+\+\) \{\s+buffer\[[^}]*\}/,
        "dhow.copyInto(buffer, src, offset); await dhow.turn();",
      ],
      [/, autoClose: false/g, ""],
      [/^function pathToString.*/m, "$& validatePath(path);"],
      [/$/, "FileHandle.prototype.readLines = dhow.readLines;"],
    ],
  },
  {
    reason:
      "The node resolves paths. Upstream removed `..` before links were followed, and dropped a final slash.",
    test: "files.js",
    file: "wasm-rquickjs/skeleton/src/internal/runtime_services.rs",
    replace: [["normalize_absolute_path(&anchored)", "Ok(anchored)"]],
  },
];
