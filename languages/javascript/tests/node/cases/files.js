// The module `fs`.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const fs = require("node:fs");
const os = require("node:os");
const { pathToFileURL } = require("node:url");

const text = (file) => fs.readFileSync(file, "utf8");

async function main() {
  const folder = fs.mkdtempSync(`${os.tmpdir()}/files-`);
  process.chdir(folder);
  fs.writeFileSync("a", "abcdef");
  fs.mkdirSync("folder");

  for (const [call, error] of [
    [() => fs.rmSync("", { recursive: true }), { code: "ENOENT" }],
    [
      () => fs.readFileSync("none"),
      { message: "ENOENT: no such file or directory, open 'none'" },
    ],
    [() => fs.statSync("a/"), { code: "ENOTDIR" }],
    [() => fs.rmSync("folder"), { code: "ERR_FS_EISDIR" }],
    [() => fs.linkSync("folder", "link"), { code: "EPERM" }],
    [() => fs.writeFileSync("a", {}), { code: "ERR_INVALID_ARG_TYPE" }],
    [() => fs.promises.readFile("folder"), { code: "EISDIR" }],
    [
      () => fs.promises.copyFile(__filename, "a", fs.constants.COPYFILE_EXCL),
      { code: "EEXIST" },
    ],
    [
      () => once(fs.createWriteStream("a", { flags: "r" }).end("x"), "close"),
      { syscall: "write" },
    ],
  ])
    await assert.rejects(async () => call(), error, `${call}`);

  fs.copyFileSync("a", "./a");
  const fd = fs.openSync("a", "rs+");
  fs.writeSync(fd, "58", 4, "hex");
  fs.readSync(fd, Buffer.alloc(1), 0, 1, 2);
  fs.fsyncSync(fd);
  assert.equal(text(fd), "abcdXf");
  assert.equal(fs.fstatSync(fd).ino, fs.statSync("a").ino);
  assert.notEqual(fs.statSync("folder").ino, fs.statSync("a").ino);
  fs.closeSync(fd);
  assert(fs.existsSync(pathToFileURL("a")));
  assert(fs.existsSync(`${folder}${"/..".repeat(20)}${__filename}`));

  await once(fs.createWriteStream("folder/b", "hex").end("610a"), "close");
  await fs.promises.appendFile("folder/b", "62", "hex");
  const handle = await fs.promises.open("folder/b");
  const [lines, closed] = [[], once(handle, "close")];
  for await (const line of handle.readLines()) lines.push(line);
  await closed;
  assert.deepEqual(lines, ["a", "b"]);

  fs.writeFileSync("folder/secret", "");
  fs.cpSync("folder", "copy", {
    recursive: true,
    filter: (file) => !file.endsWith("secret"),
  });
  assert.deepEqual(fs.readdirSync("copy"), ["b"]);

  let calls = 0;
  fs.stat("a", () => assert.fail(`${++calls}`));
  await once(process, "uncaughtException");
  assert.equal(calls, 1);

  // A loop of calls lets timers run.
  setTimeout(() => calls++);
  while (calls === 1) await fs.promises.stat("a");

  const watcher = fs.watch("copy");
  fs.writeFileSync("copy/new", "x");
  while ((await once(watcher, "change"))[1] !== "new");
  watcher.removeAllListeners().close();

  fs.rmSync(folder, { recursive: true });
  fs.writeSync(1, "ok\n");
}

main();
