// The module `fs`.

const builtin = "wasm-rquickjs/skeleton/src/builtin";
const ours = "__wasm_rquickjs_builtin/dhow";

/** @type {import("../make/sources.mjs").Edit[]} */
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
      ["if has_excessive_js_stack_depth(&ctx)", "if false"],
    ],
  },
  {
    reason:
      "`lib/files.ts` makes the system calls. Upstream's had no standard streams or inode numbers, and moved the position at every read.",
    test: "files.js",
    file: `${builtin}/fs.js`,
    replace: [
      [
        /import \* as native .*/,
        `import native from '${ours}/files'; import { unsupported } from '${ours}/unsupported';`,
      ],
      ["if (path.length > 0 && path.charAt(0) !== '/')", "if (false)"],
      ["if (typeof path !== 'string') return false;", ""],
      [/Number\((statObj\.\w+Ms)\) : \1/g, "$& + 0.5"],
      ["const _default = {", "$& F_OK, R_OK, W_OK, X_OK,"],
      [/$/, "WriteStream.prototype.destroySoon = function () { this.end(); };"],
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
      "Writes and `readdir` ignored their encoding. Writes took any object for empty data, and lost the error of a stream. `cp` ignored its options, and `watch` took no URL.",
    test: "files.js",
    file: `${builtin}/fs.js`,
    replace: [
      [
        /function writeFile(Sync)?\(path, data.*/g,
        "$& validateAppendFileData(data);",
      ],
      ["fs_write_string(path, data, null", "$&, encoding"],
      ["fs_write_string(fd, bufferOrString, pos", "$&, lengthOrEncoding"],
      [
        "opts.decodeStrings = true;",
        "$& opts.defaultEncoding = opts.encoding ?? opts.defaultEncoding;",
      ],
      [/if \(self\.autoClose\) self\.destroy\(\);(?=\s+cb\(err\))/g, ""],
      [/(?<=_start\()filename(?=, !!opts)/, "resolvedPath"],
      [
        "return all;\n    }\n    if (opts.encoding === 'buffer')",
        "return native.encodeNames(all, opts.encoding); } if (opts.encoding === 'buffer')",
      ],
      [
        /(?<=\.from\(e\)\);\s+\}\s+return )entries/,
        "native.encodeNames(entries, opts.encoding)",
      ],
      [
        /(?<=\.from\(e\)\)\);\s+\} else \{\s+setImmediate\(cb, null, )result/,
        "native.encodeNames(result, opts.encoding)",
      ],
      [/function makeStatFsResult.*/, "$& throw unsupported('fs.statfs');"],
      [
        "copyFileSync(srcPath, destPath);",
        "cpSync(srcPath, destPath, options);",
      ],
      [
        "const srcStat = statSync(src);",
        `[src, dest] = [src, dest].map(pathToString);
        const { dereference, errorOnExist, filter, force = true, preserveTimestamps } = options ?? {};
        const wanted = !filter || filter(src, dest);
        if (!wanted) return;
        const srcStat = dereference ? statSync(src) : lstatSync(src);
        if (wanted.then || preserveTimestamps || srcStat.isSymbolicLink())
          throw unsupported('fs.cp with an asynchronous filter, preserveTimestamps or a symbolic link');
        if (srcStat.isDirectory() && !recursive) throw createSystemError({ code: 'ERR_FS_EISDIR', message: 'Path is a directory', syscall: 'cp', path: src });
        if (srcStat.isFile() && !force && existsSync(dest)) return errorOnExist ? copyFileSync(src, dest, COPYFILE_EXCL) : undefined;
        mkdirSync(getPathModule().dirname(dest), { recursive: true });`,
      ],
    ],
  },
  {
    reason:
      "A watcher was no `EventEmitter`, had no limit, and missed a file that was replaced. `watchFile` took 5 s to see a new ConfigMap.",
    test: "files.js",
    file: `${builtin}/fs.js`,
    replace: [
      [
        /^function _scanDir.*?(?=^const _statWatchers)/ms,
        `import EventEmitter from 'node:events'; import { FSWatcher as Watcher } from '${ours}/watcher';
        export let FSWatcher = Watcher;`,
      ],
      [
        /(class StatWatcher) (\{\s+constructor\(\) \{)/,
        "$1 extends EventEmitter $2 super();",
      ],
      [/^ {4}on\(event, listener\).*?(?=^ {4}stop\(\))/ms, ""],
      ["_eventListeners['change'] = []", "removeAllListeners('change')"],
      ["options.interval || 5007", "options.interval || 1000"],
    ],
  },
  {
    reason:
      "`fs/promises` gets the same corrections. Its streams never closed their file.",
    test: "files.js",
    file: `${builtin}/fs_promises.js`,
    replace: [
      [
        /import \* as native .*/,
        `import native from '${ours}/files'; import fs from 'node:fs'; const turn = () => new Promise((it) => setImmediate(it));`,
      ],
      [
        /^export async function (copyFile|cp|lutimes|statfs)\(.*/gm,
        "$& return fs.$1Sync(...arguments);",
      ],
      [
        /^export async function appendFile\(.*/m,
        "$& return fs.appendFileSync(path?.fd ?? path, data, options);",
      ],
      [/^export async function \w+\(.*?\) \{/gm, "$& await turn();"],
      [
        "async appendFile(data, options) {",
        `readLines(options) {
          return require('node:readline').createInterface({ input: this.createReadStream(options), crlfDelay: Infinity });
        } $& return this.writeFile(data, options);`,
      ],
      [
        /for \(let i = 0; i < bytesRead; i\+\+\) \{\s+buffer\[[^}]*\}/,
        "new Uint8Array(buffer.buffer, buffer.byteOffset, buffer.byteLength).set(src, offset); await turn();",
      ],
      [
        /return entries;/,
        "return native.encodeNames(entries, options?.encoding ?? options);",
      ],
      [/, autoClose: false/g, ""],
      [/^function pathToString.*/m, "$& validatePath(path);"],
    ],
  },
  {
    reason:
      "Reading lines with `for await` never ended, and read all at once: `events.on` lacked the options that `readline` gives.",
    test: "files.js",
    file: `${builtin}/events.js`,
    replace: [
      [
        /const args = .*(?=\s+if \(unconsumedPromises)/,
        "const args = options?.[kFirstEventParam] ? arguments[0] : [...arguments];",
      ],
      [
        "unconsumedEvents.push(args);",
        "if (unconsumedEvents.push(args) > options?.highWaterMark && !paused) { paused = true; emitter.pause(); }",
      ],
      [
        "if (unconsumedEvents.length > 0) {",
        "$& if (paused && !done && unconsumedEvents.length === 1) { paused = false; emitter.resume(); }",
      ],
      [
        "emitter.on(event, eventHandler);",
        "$& let paused = false; for (const name of options?.close ?? []) emitter.once(name, cleanup);",
      ],
      [
        "unconsumedPromises[i].resolve({ value: undefined, done: true })",
        "unconsumedPromises[i].resolve()",
      ],
      [
        "{ value: v, done: false }",
        "{ value: v, done: arguments.length === 0 }",
      ],
      ["if (done) return Promise", "if (done && !error) return Promise"],
      [
        /$/,
        "export const kFirstEventParam = Symbol.for('nodejs.kFirstEventParam');",
      ],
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
