// Runs each argument as an operation on files, and prints a line for it. ../../README.md lists the operations.

import fs from "node:fs";
import os from "node:os";
import { setTimeout } from "node:timers/promises";

const { O_APPEND, O_WRONLY } = fs.constants;

/** The events of the watch that `changed` has not seen. */
let events = 0;

/** @param {fs.Stats} status */
function describe(status) {
  if (status.isDirectory()) return "directory";
  return status.isSymbolicLink() ? "link" : `file ${status.size}`;
}

/** @type {Record<string, (first: string, second: string) => unknown>} */
const operations = {
  read: (path) => fs.readFileSync(path, "utf8"),
  list(path) {
    const entries = fs.readdirSync(path, { withFileTypes: true });
    const names = entries.map((it) => it.name + (it.isDirectory() ? "/" : ""));
    return ["names", ...names].join(" ");
  },
  stat: (path) => describe(fs.statSync(path)),
  lstat: (path) => describe(fs.lstatSync(path)),
  same(one, other) {
    const first = fs.statSync(one, { bigint: true });
    const second = fs.statSync(other, { bigint: true });
    return first.dev === second.dev && first.ino === second.ino ? "yes" : "no";
  },
  readlink: (path) => fs.readlinkSync(path),
  cwd: () => process.cwd(),
  write: (path, text) => fs.writeFileSync(path, text),
  append(path, text) {
    const file = fs.openSync(path, O_WRONLY | O_APPEND);
    fs.writeSync(file, text);
    fs.closeSync(file);
  },
  create: (path) => fs.closeSync(fs.openSync(path, "wx")),
  empty: (path) => fs.truncateSync(path),
  mkdir: (path) => fs.mkdirSync(path),
  rmdir: (path) => fs.rmdirSync(path),
  unlink: (path) => fs.unlinkSync(path),
  rename: (from, to) => fs.renameSync(from, to),
  link: (from, to) => fs.linkSync(from, to),
  symlink: (target, path) => fs.symlinkSync(target, path),
  chdir: (path) => process.chdir(path),
  watch(path) {
    fs.watch(path, { persistent: false }, () => events++);
  },
  async changed(path, old) {
    for (;;) {
      while (events === 0) await setTimeout(20);
      events = 0;
      const text = fs.readFileSync(path, "utf8");
      if (text !== old) return text;
    }
  },
  async await(path) {
    while (!fs.existsSync(path)) await setTimeout(20);
  },
  user: () => `${process.getuid?.()} ${process.getgid?.()}`,
  username: () => os.userInfo().username,
  home: () => os.homedir(),
  variable: (name) => process.env[name] ?? "none",
  hostname: () => os.hostname(),
  processors: () => String(os.availableParallelism()),
  async cputime() {
    const before = process.cpuUsage();
    await setTimeout(1000);
    const { user } = process.cpuUsage(before);
    return user > 950_000 ? "with sleep" : "without sleep";
  },
  pid: () => String(process.pid),
  tempdir: () => os.tmpdir(),
  localtime: (seconds) =>
    new Date(Number(seconds) * 1000).toTimeString().slice(0, 5),
  umask: (mask) => process.umask(mask).toString(8),
  chmod: (path, mode) => fs.chmodSync(path, mode),
  chown: (path, user) => fs.chownSync(path, Number(user), -1),
  mode: (path) => (fs.statSync(path).mode & 0o777).toString(8),
  owner: (path) => `${fs.statSync(path).uid} ${fs.statSync(path).gid}`,
  raise(name) {
    process.kill(process.pid, `SIG${name}`);
  },
  async catch(name) {
    let isCaught = false;
    process.once(`SIG${name}`, () => {
      isCaught = true;
    });
    process.kill(process.pid, `SIG${name}`);
    while (!isCaught) await setTimeout(20);
    return "caught";
  },
};

for (const operation of process.argv.slice(2)) {
  const [verb = "", first = "", second = ""] = operation.split(" ");
  try {
    const run = operations[verb] ?? (() => "unknown operation");
    console.log((await run(first, second)) ?? "ok");
  } catch (error) {
    console.log(/** @type {NodeJS.ErrnoException} */ (error).code ?? error);
  }
}
