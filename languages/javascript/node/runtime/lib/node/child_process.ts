// A WebAssembly program cannot start another. Each call fails as it does in an image that has no other program, so
// a program that copes with a missing one goes on.

import { EventEmitter } from "node:events";
import { PassThrough } from "node:stream";
import { promisify } from "node:util";
import { validateString } from "__wasm_rquickjs_builtin/internal/validators";

type Options = {
  shell?: boolean | string;
  stdio?: string | unknown[];
  encoding?: string | null;
  silent?: boolean;
};
type Callback = (error: Error, stdout: unknown, stderr: unknown) => void;
type Call = {
  file: string;
  args: string[];
  options: Options;
  callback?: Callback;
};

const ENOENT = -2;
const HINT =
  "Dhow's Node.js runtime has no child processes: run the other program as a Job or in its own container";

export class ChildProcess extends EventEmitter {
  pid = undefined;
  connected = false;
  killed = false;
  exitCode: number | null = null;
  signalCode = null;
  spawnfile = "";
  spawnargs: string[] = [];
  stdin: PassThrough | null = null;
  stdout: PassThrough | null = null;
  stderr: PassThrough | null = null;
  stdio: (PassThrough | null)[] = [];

  kill(): boolean {
    return false;
  }

  ref(): void {}

  unref(): void {}
}

export function spawn(...given: unknown[]): ChildProcess {
  return start(parse(given));
}

export function fork(...given: unknown[]): ChildProcess {
  const { file, args, options } = parse([`${given[0]}`, ...given.slice(1)]);
  const { stdio = options.silent ? "pipe" : "inherit" } = options;
  const child = spawn(process.execPath, [file, ...args], { stdio });
  return Object.assign(child, { send: () => false, disconnect: () => {} });
}

export function execFile(...given: unknown[]): ChildProcess {
  return collect(parse(given));
}

export function exec(...given: unknown[]): ChildProcess {
  return collect(inShell(parse(given)));
}

export function spawnSync(...given: unknown[]): object {
  return outcome(parse(given));
}

export function execFileSync(...given: unknown[]): never {
  const result = outcome(parse(given));
  throw Object.assign(result.error, result);
}

export function execSync(...given: unknown[]): never {
  const result = outcome(inShell(parse(given)));
  throw Object.assign(result.error, result);
}

for (const run of [exec, execFile])
  Object.defineProperty(run, promisify.custom, {
    value(...given: unknown[]): Promise<never> {
      const { promise, reject } = Promise.withResolvers<never>();
      const report: Callback = (error, stdout, stderr) =>
        reject(Object.assign(error, { stdout, stderr }));
      return Object.assign(promise, { child: run(...given, report) });
    },
  });

export default {
  ChildProcess,
  exec,
  execFile,
  execFileSync,
  execSync,
  fork,
  spawn,
  spawnSync,
};

function parse([file, ...rest]: unknown[]): Call {
  validateString(file, "file");
  const options = rest.find(
    (it) => it && typeof it === "object" && !Array.isArray(it),
  );
  return {
    file: file as string,
    args: rest.find(Array.isArray) ?? [],
    options: options ?? {},
    callback: rest.find((it) => typeof it === "function") as Callback,
  };
}

function inShell(call: Call): Call {
  return {
    ...call,
    options: { ...call.options, shell: call.options.shell || true },
  };
}

function commandOf({ file, args, options: { shell } }: Call): string[] {
  if (!shell) return [file, ...args];
  return [shell === true ? "/bin/sh" : shell, "-c", [file, ...args].join(" ")];
}

function missing(action: string, call: Call): Error {
  const [path, ...spawnargs] = commandOf(call);
  const syscall = `${action} ${path}`;
  const details = { errno: ENOENT, code: "ENOENT", syscall, path, spawnargs };
  return Object.assign(new Error(`${syscall} ENOENT`), details, { hint: HINT });
}

function start(call: Call): ChildProcess {
  const child = new ChildProcess();
  const error = missing("spawn", call);
  const { stdio = "pipe" } = call.options;
  const kinds = Array.isArray(stdio) ? stdio : [stdio, stdio, stdio];
  child.spawnargs = commandOf(call);
  child.spawnfile = child.spawnargs[0];
  child.stdio = Array.from({ length: Math.max(3, kinds.length) }, (_, index) =>
    (kinds[index] ?? "pipe") === "pipe" ? new PassThrough() : null,
  );
  [child.stdin, child.stdout, child.stderr] = child.stdio;
  process.nextTick(() => {
    child.exitCode = ENOENT;
    child.stdin?.destroy();
    for (const output of child.stdio.slice(1)) output?.end().resume();
    setImmediate(() => child.emit("close", ENOENT, null));
    child.emit("error", error);
  });
  return child;
}

function collect(call: Call): ChildProcess {
  const { file, args, options, callback } = call;
  const { encoding = "utf8" } = options;
  const output = Buffer.isEncoding(`${encoding}`) ? "" : Buffer.alloc(0);
  const cmd = [file, ...args].join(" ");
  return start({ ...call, options: { shell: options.shell } }).on(
    "error",
    (error) => callback?.(Object.assign(error, { cmd }), output, output),
  );
}

function outcome(call: Call): { error: Error } & Record<string, unknown> {
  const error = missing("spawnSync", call);
  return {
    error,
    status: null,
    signal: null,
    output: null,
    pid: 0,
    stdout: null,
    stderr: null,
  };
}
