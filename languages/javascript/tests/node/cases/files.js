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
    [
      () => fs.cpSync("folder", "folder/in", { recursive: true }),
      { code: "ERR_FS_CP_EINVAL" },
    ],
    [
      () => fs.writeSync(1, Buffer.from("abc"), -1),
      { code: "ERR_OUT_OF_RANGE" },
    ],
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
  fs.writeFileSync("kept", "kept");
  fs.mkdirSync("linked");
  fs.linkSync("kept", "linked/b");
  await fs.promises.cp("./folder/", "linked", {
    recursive: true,
    filter: (file) => file !== "folder/secret",
  });
  assert.deepEqual(fs.readdirSync("linked"), ["b"]);
  assert.equal(fs.readFileSync("kept", "utf8"), "kept");
  fs.linkSync("kept", "same");
  await assert.rejects(fs.promises.cp("kept", "same"), {
    code: "ERR_FS_CP_EINVAL",
  });
  assert.deepEqual(fs.readdirSync("copy", "hex"), ["62"]);
  assert.deepEqual(
    fs.readdirSync("copy", { encoding: "latin1", recursive: true }),
    ["b"],
  );
  assert.deepEqual(await fs.promises.readdir("copy", "buffer"), [
    Buffer.from("b"),
  ]);
  assert.deepEqual(
    await new Promise((done) =>
      fs.readdir("copy", "hex", (_, names) => done(names)),
    ),
    ["62"],
  );
  fs.watch(pathToFileURL("copy")).close();

  fs.mkdirSync("copy/inner/.", { recursive: true });
  fs.symlinkSync(`${folder}/copy/inner`, "inner");
  assert.equal(fs.statSync("inner").ino, fs.statSync("copy/inner").ino);
  assert.equal(text("inner/../b"), "a\nb");
  assert.deepEqual(fs.readdirSync("inner/..").sort(), ["b", "inner"]);

  fs.symlinkSync("../folder", "copy/linked");
  const tree = ["b", "inner", "linked", "linked/b", "linked/secret"];
  const typed = { recursive: true, withFileTypes: true };
  assert.deepEqual(fs.readdirSync("copy", { recursive: true }).sort(), tree);
  assert.deepEqual(
    (await fs.promises.readdir("copy", { recursive: true })).sort(),
    tree,
  );
  assert.equal(fs.readdirSync("copy", typed).length, tree.length);
  assert.equal((await fs.promises.readdir("copy", typed)).length, 3);
  fs.unlinkSync("copy/linked");

  const polled = fs.watchFile("later", { interval: 5, bigint: true }, Boolean);
  assert.equal((await once(polled, "change"))[0].ino, 0n);
  fs.renameSync("folder/b", "later");
  assert.equal((await once(polled, "change"))[0].size, 3n);
  fs.unwatchFile("later");
  // It does not keep the program running.
  fs.watchFile(__filename, { persistent: false }, assert.fail);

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

  await watchConfigMap();

  fs.rmSync(folder, { recursive: true });
  fs.writeSync(1, "ok\n");
}

/** Updates a folder as a node updates the volume of a ConfigMap. */
async function watchConfigMap() {
  const publish = (version) => {
    fs.mkdirSync(`map/..${version}`, { recursive: true });
    fs.writeFileSync(`map/..${version}/key`, version);
    fs.utimesSync(`map/..${version}/key`, 1, 1);
    fs.symlinkSync(`..${version}`, "map/..data_tmp");
    fs.renameSync("map/..data_tmp", "map/..data");
  };
  publish("1");
  fs.symlinkSync("..data/key", "map/key");

  const seen = async (path, wanted) => {
    for await (const { eventType, filename } of fs.promises.watch(path))
      if (`${eventType} ${filename}` === wanted) return text("map/key");
  };
  const waits = [
    seen("map", "rename ..data"),
    seen("map/key", "change key"),
    seen("map/key", "rename key"),
    once(fs.watchFile("map/key", { interval: 20 }, Boolean), "change").then(
      () => text("map/key"),
    ),
  ];
  // Node.js takes the first `stat` of `watchFile` in the background.
  await new Promise((resolve) => setTimeout(resolve, 200));
  publish("2");
  fs.rmSync("map/..1", { recursive: true });
  assert.deepEqual(await Promise.all(waits), ["2", "2", "2", "2"]);
  fs.unwatchFile("map/key");

  if (process.platform !== "wasi") return;
  const watchers = Array.from({ length: 1024 }, () => fs.watch("a"));
  assert.throws(() => fs.watch("a"), { code: "ENOSPC", syscall: "watch" });
  for (const watcher of watchers) watcher.close();
  // It does not keep the program running.
  fs.watch("a", { persistent: false });
}

main();
