// What the runtime lacks throws when it is used, and not when it is loaded.

const assert = require("node:assert/strict");

for (const name of require("node:module").builtinModules) require(name);

for (const use of [
  () => require("node:cluster").on("exit", assert.fail).fork(),
  () => require("node:dns").setServers(["127.0.0.1"]),
  () => require("node:fs").statfsSync("/"),
  () => require("node:inspector").open(),
  () => require("node:vm").runInNewContext("1", {}, { timeout: 1 }),
  () => new (require("node:worker_threads").Worker)(__filename),
  () => (1).toLocaleString("de-DE"),
  () => (1).toLocaleString("en", { notation: "compact" }),
  () => new Date().toLocaleDateString("en-GB"),
  () => new Intl.PluralRules("pl"),
  () => "ä".localeCompare("z", "sv"),
  () => "I".toLocaleLowerCase("tr"),
  () => Object.assign(process.env, { TZ: "Europe/Nowhere" }),
])
  assert.throws(use, { code: "ERR_FEATURE_UNAVAILABLE_ON_PLATFORM" }, `${use}`);

assert.throws(() => require("node:child_process").execSync("echo"), {
  code: "ENOENT",
  hint: /no child processes/,
});

const fs = require("node:fs");
assert.throws(
  () =>
    fs.readSync(fs.openSync(__filename), Buffer.alloc(1), 0, 1, 2n ** 63n - 2n),
  { code: "EFBIG" },
);

fs.chownSync("/tmp", 0, -1);
assert.throws(() => fs.chownSync("/tmp", -1, 1000), { code: "EPERM" });

// The Pod's limit.
assert.equal(require("node:os").totalmem(), 256 << 20);
assert.equal(process.constrainedMemory(), 256 << 20);
assert.ok(require("node:os").freemem() < 256 << 20);
assert.deepEqual(require("node:os").loadavg(), [NaN, NaN, NaN]);
assert.equal(require("node:os").userInfo().uid, process.getuid());
assert.equal(require("node:os").networkInterfaces().eth0[0].internal, false);

// This would be an unhandled rejection.
new module.constructor()._compile(
  "const llhttpPromise = Promise.reject(); llhttpPromise.catch()",
  "/undici/client.js",
);

console.log("ok");
