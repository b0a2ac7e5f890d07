// Each package here loads its addon as the real one does.

const assert = require("node:assert/strict");
const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");
const { promisify } = require("node:util");

const folder = fs.mkdtempSync(`${os.tmpdir()}/packages-`);

function install(name, source) {
  const file = path.join(folder, "node_modules", name);
  fs.mkdirSync(path.dirname(file), { recursive: true });
  fs.writeFileSync(file, source);
  return file;
}

function refusals() {
  for (const file of [
    install("@a/b/c.node", ""),
    install("@a/b/index.js", "require('node-gyp-build')(__dirname)"),
  ])
    assert.throws(() => require(file), {
      code: "ERR_DLOPEN_FAILED",
      message: /package `@a\/b`/,
    });
  install("plain/crypto.node.js", "module.exports = 1");
  assert.equal(
    require(
      install("plain/index.js", "module.exports = require('./crypto.node')"),
    ),
    1,
  );
}

async function bcrypt() {
  const addon = require(
    install(
      "bcrypt/index.js",
      "module.exports = require(require('@mapbox/node-pre-gyp').find())",
    ),
  );
  const hash = "$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW";
  assert.equal(await promisify(addon.encrypt)("U*U", hash.slice(0, 29)), hash);
  for (const [password, stored, expected] of [
    ["U*U", hash, true],
    ["U*U*", hash, false],
    ["U*U", hash.slice(0, 29), false],
    ["", "", false],
  ])
    assert.equal(addon.compare_sync(password, stored), expected);

  const slow =
    "function _crypt(b, salt, rounds, callback, progressCallback) { return []; }";
  const required = require(
    install("bcryptjs/index.js", `${slow} module.exports = _crypt;`),
  );
  const imported = await import(
    install("bcryptjs/index.mjs", `${slow} export default _crypt;`)
  );
  for (const crypt of [required, imported.default])
    assert.equal(crypt([0], Array(16).fill(0), 4).length, 24);
}

/** The example of RFC 9106. */
async function argon2() {
  const { default: addon } = await import(
    install(
      "argon2/index.cjs",
      "module.exports = require('node-gyp-build')(__dirname)",
    )
  );
  const [password, salt, secret, data] = [32, 16, 8, 12].map((length, index) =>
    Buffer.alloc(length, index + 1),
  );
  const input = {
    password,
    salt,
    secret,
    data,
    m: 32,
    t: 3,
    p: 4,
    hashLength: 32,
    type: 2,
    version: 19,
  };
  assert.equal(
    (await addon.hash(input)).toString("hex"),
    "0d640df58d78766c08c037a34a8b53c9d01ef0452d75b65eb52520e96b01e659",
  );
  await assert.rejects(addon.hash({ ...input, m: 2 ** 31 }), /memory limit/);
}

function sqlite() {
  const addon = require(
    install(
      "better-sqlite3/index.js",
      "module.exports = require('bindings')('better_sqlite3.node')",
    ),
  );
  addon.initialize(
    class extends Error {
      constructor(message, code) {
        super(message);
        this.code = code;
      }
    },
  );
  const open = (file, readonly = false) =>
    new addon.Database(file, file, !file, readonly, false, 5000, null);
  const file = `${folder}/a.db`;
  assert.throws(() => open(file, true), { code: "SQLITE_CANTOPEN" });
  const db = open(file);
  db.exec(
    "CREATE TABLE t (a UNIQUE); CREATE TRIGGER g AFTER DELETE ON t BEGIN SELECT 1; END;",
  );
  const insert = db.prepare("INSERT INTO t VALUES (?)");
  assert.deepEqual(insert.run("x"), { changes: 1, lastInsertRowid: 1 });
  const values = [null, 1.5, 2n ** 62n, "", "é\0", Buffer.of(), Buffer.of(1)];
  for (const [sql, given, expected] of [
    ["SELECT ?, ?, ?, ?, ?, ?, ?", [values], values],
    [
      "SELECT @a, ?, ':b', $b, @a -- ?",
      [{ a: 1, b: 2 }, 3],
      [1, 3, ":b", 2, 1],
    ],
    ["SELECT ?2, ?1", [{ 1: "a", 2: "b" }], ["b", "a"]],
    ["PRAGMA foreign_keys", [], [1n]],
    ["PRAGMA foreign_key_list(t)", [], undefined],
  ])
    assert.deepEqual(
      db
        .prepare(sql)
        .raw()
        .safeIntegers()
        .get(...given),
      expected,
    );
  const many = db.prepare(
    "WITH RECURSIVE n(i) AS (SELECT 1 UNION SELECT i + 1 FROM n LIMIT 2500) SELECT i FROM n",
  );
  assert.deepEqual([many.get(), [...many.iterate()].length], [{ i: 1 }, 2500]);
  open("").exec("CREATE TABLE t (a)");
  for (const [action, expected] of [
    [() => insert.run("x"), { code: "SQLITE_CONSTRAINT_UNIQUE" }],
    [() => insert.run(), /Too few/],
    [() => insert.run(true), /can only bind/],
    [() => open("").prepare("SELECT * FROM t"), /no such table/],
    [() => open(file, true).exec("DELETE FROM t"), { code: "SQLITE_READONLY" }],
    [() => db.function(), /not supported/],
  ])
    assert.throws(action, expected);
  db.close();
}

(async () => {
  for (const test of [refusals, bcrypt, argon2, sqlite]) await test();
  console.log("ok");
})();
