// The build of a Node.js project: how it reads scripts and lock files, and what it puts into the image.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import fs from "node:fs";
import os from "node:os";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import {
  describeAddons,
  findAddons,
  findInstallScripts,
} from "../../node/project/addons.mjs";
import { managerOf, unlocked } from "../../node/project/managers.mjs";
import { membersOf, ownPackages } from "../../node/project/packages.mjs";
import { unpackedImports } from "../../node/project/program.mjs";
import { plan } from "../../node/project/start.mjs";
import { below, read, remove, write } from "../../node/project/system.mjs";
import { defer } from "../../node/project/variables.mjs";

const SETTINGS = {
  "pm2.json": {
    apps: [{ script: "a.js", args: "-v", env: { A: 1 }, env_live: { A: 2 } }],
  },
  "apps/api/package.json": {
    scripts: { build: "tsc", serve: "node --env-file e a" },
  },
  "two.json": { apps: [{}, {}] },
  "watch.json": { exec: "ts-node a.ts" },
};

/** Shows the steps of the build in brackets, and then each program. */
function planned(start, scripts) {
  const project = {
    manifest: { scripts: { ...(start && { start }), ...scripts } },
    load: (file) => SETTINGS[file],
    find: (name) => (name.endsWith("api") ? "apps/api" : undefined),
  };
  const { build, before, program } = plan("npm start", project);
  const show = ({ env, options, file, args }) =>
    [
      ...Object.entries(env).map((it) => it.join("=")),
      ...options.flat().filter(Boolean),
      file,
      ...args,
    ].join(" ");
  return (
    build.map(({ text }) => `[${text}] `).join("") +
    [...before, program].map(show).join(", ")
  );
}

test("a start script becomes build steps and one program", () => {
  for (const [start, expected, scripts] of [
    ["", "server.js"],
    ["node ./bin/www --watch '$a'", "bin/www --watch $a"],
    [
      "A=1 cross-env B='x y' node --watch -r c a | pino-pretty",
      "A=1 B=x y -r c a",
    ],
    [
      `export A=\${A:-1}; B=$B NODE_OPTIONS='-r c' exec node a 2>&1`,
      "A=1 -r c a",
    ],
    ["dotenv -e .env.live -- node a", "--env-file .env.live a"],
    ["yarn serve -v", "a -v", { serve: "node a", postserve: "node b" }],
    ["npm run serve --silent -- -v", "a -v", { serve: "node a" }],
    ["nodemon -L a.js --watch src -v", "a.js -v"],
    ["nodemon", "."],
    ["node -r c $NODE_OPTIONS a", "-r c a"],
    ["npm --no-fund run serve", "a", { serve: "node a" }],
    ...[
      "pnpm --filter api run serve -v",
      "pnpm run --dir=apps/api serve -v",
      "npm run serve -w api -- -v",
      "yarn workspace api serve -v",
    ].map((start) => [
      start,
      "[npm run build] --env-file apps/api/e apps/api/a -v",
    ]),
    ["pnpm -F api build && node a", "[pnpm -F api build] a"],
    ["nodemon -e ts --exec 'ts-node -T' a.ts", "a.ts"],
    ["nodemon --config watch.json", "a.ts"],
    ["npx tsx watch --clear-screen=false a.ts", "a.ts"],
    ["ts-node-dev --respawn -P b.json a.ts", "TS_NODE_PROJECT=b.json a.ts"],
    ["pm2 start pm2.json --no-daemon --env live", "A=2 a.js -v"],
    ["pm2-runtime a.js -i max -- -v", "a.js -v"],
    [
      "fastify start -l info a.js",
      "node_modules/.bin/fastify start -l info a.js",
    ],
    ["nest start --watch", "[nest build] dist/main"],
    [
      "nest start",
      "[rimraf dist] [npm run build] dist/main",
      { prestart: "rimraf dist", build: "x" },
    ],
    ["node a", "[npm run build] a", { build: "tsc" }],
    ["node a", "a", { build: "docker build ." }],
    ["npm ci && tsc && node a", "[tsc] a", { build: "tsc" }],
    ["run-s css serve", "[sass a/*] a", { css: "sass a/*", serve: "node a" }],
    [
      "npm run build:db && node a",
      "node_modules/.bin/knex up, b, a",
      { prestart: "knex up", "build:db": "node b" },
    ],
  ])
    assert.equal(planned(start, scripts), expected, start);
});

test("a start script that one process cannot run is refused", () => {
  for (const [start, says] of [
    ["node a & node b", /`&` needs a shell/],
    ["node a `date`", /needs a shell/],
    ["node $FILE", /variable in its file/],
    ["cd api && node a", /working directory/],
    ["./start.sh", /no shell/],
    ["next start", /Next\.js/],
    ["concurrently a b", /child processes/],
    ["pm2 start two.json", /exactly one/],
    ["npm start", /runs itself/],
    ["npm start -w absent", /does not name one package/],
    ["npm start --workspaces", /does not name one package/],
    ["npm run absent", /no script `absent`/],
    ["tsc", /starts no program/],
  ])
    assert.throws(() => planned(start), says, start);
});

test("variables get their values at the start, as in a shell", () => {
  const words = `$A "$A" $NONE "$NONE" '$A' \\$A -p=\${PORT:=90} \${EMPTY:-1} "\${EMPTY-1}"`;
  const env = { A: "x y", EMPTY: "" };
  const expected = spawnSync("/bin/sh", ["-c", `printf '%s,' ${words}`], {
    env,
  }).stdout;
  const { program } = plan(`B=/$A cross-env node a ${words}`, { manifest: {} });
  const argv = [];
  new Function("process", defer(program).preload)({ argv, env });
  assert.deepEqual([`${argv},`, env.B], [String(expected), "/x y"]);
});

test("the lock file chooses the package manager", () => {
  for (const [files, packageManager, expected, entry] of [
    [{ "yarn.lock": "", "package-lock.json": "" }, "", "yarn@1", "yarn start"],
    [{}, "", "npm"],
    [{ "yarn.lock": "", "package-lock.json": "" }, "", "npm"],
    [
      { "yarn.lock": "", "package-lock.json": "" },
      "yarn@1.2.3+sha",
      "yarn@1.2.3",
    ],
    [{ "yarn.lock": "\n__metadata:" }, "", "@yarnpkg/cli-dist@4"],
    [{ "yarn.lock": "\n__metadata:\n  version: 6" }, "", "@yarnpkg/cli-dist@3"],
    [{ "pnpm-lock.yaml": "lockfileVersion: '6.0'" }, "", "pnpm@8"],
  ]) {
    const { name, fallback } = managerOf(
      { packageManager },
      (file) => files[file],
      entry,
    );
    assert.equal(fallback?.join("@") ?? name, expected);
  }
});

function folderWith(context, files) {
  const root = fs.mkdtempSync(`${os.tmpdir()}/dhow-`);
  context.after(() => remove(root));
  for (const [file, content] of Object.entries(files))
    write(
      `${root}/${file}`,
      typeof content === "string" ? content : JSON.stringify(content),
    );
  return root;
}

test("a member of a workspace does not take its sibling from the registry", (context) => {
  const root = folderWith(context, {
    "package.json": { workspaces: ["./apps/*", "libs/**"] },
    "apps/a/package.json": { dependencies: { prices: "*" } },
    "apps/b/package.json": { dependencies: { other: "*" } },
    "libs/x/prices/package.json": { name: "prices" },
    "other/package.json": { name: "other", dependencies: { prices: "*" } },
  });
  const before = process.cwd();
  context.after(() => process.chdir(before));
  process.chdir(`${root}/apps/a`);
  assert.throws(ownPackages, /`prices` is outside the project/);
  for (const folder of ["apps/b", "other"]) {
    process.chdir(`${root}/${folder}`);
    assert.deepEqual(ownPackages().folders, ["."]);
  }
  process.chdir(`${root}/apps/a`);
  write("package-lock.json", '{"packages": {"": {}}}');
  assert.throws(ownPackages, /`prices` is outside the project/);
  const locked = { packages: { "": { dependencies: { prices: "*" } } } };
  write("package-lock.json", JSON.stringify(locked));
  assert.deepEqual(ownPackages().folders, ["."]);
  process.chdir(root);
  const list =
    "packages:\n  # all\n- 'apps/{a,b}'\n\n-  libs/*/* # too\nb:\n- other";
  write("pnpm-workspace.yaml", list);
  assert.deepEqual(membersOf("."), ["apps/a", "apps/b", "libs/x/prices"]);
});

test("a member is found wherever its workspace lists it", (context) => {
  const root = folderWith(context, {
    "app/.own/lib/package.json": { name: "lib" },
    "app/dist/lib/package.json": { name: "lib" },
    "app/links/README": "",
    "shared/package.json": { name: "lib" },
  });
  const before = process.cwd();
  context.after(() => process.chdir(before));
  process.chdir(`${root}/app`);
  fs.symlinkSync("../dist/lib", "links/lib");
  const list = (pattern, key = "dependencies") =>
    write(
      "package.json",
      JSON.stringify({ workspaces: [pattern], [key]: { lib: "*" } }),
    );
  for (const [pattern, folder] of [
    [".own/lib/", ".own/lib"],
    ["./.o*/**", ".own/lib"],
    ["dist/*", "dist/lib"],
  ]) {
    list(pattern);
    assert.deepEqual(ownPackages().folders, [".", folder]);
  }
  for (const pattern of ["../shared", "../*", "links/*", "**"]) {
    list(pattern);
    assert.throws(ownPackages, /outside the project or behind a link/);
    list(pattern, "devDependencies");
    assert.deepEqual(ownPackages().folders, ["."]);
  }
});

test("a needed addon is named with the package that brings it", (context) => {
  const root = folderWith(context, {
    "package.json": {
      dependencies: { orm: "", tool: "", bcrypt: "", hash: "", peer: "" },
    },
    "node_modules/orm/package.json": {
      dependencies: { driver: "", orm: "" },
      optionalDependencies: { fast: "" },
      peerDependencies: { peer: "" },
    },
    "node_modules/tool/package.json": { dependencies: { driver: "" } },
    "node_modules/hash/package.json": {
      optionalDependencies: { "hash-x64": "" },
    },
    "node_modules/hash-x64/package.json": { cpu: ["x64"] },
    "node_modules/hash-x64/a.node": "",
    "node_modules/peer/package.json": { dependencies: { core: "" } },
    "node_modules/core/a.node": "",
    "node_modules/bcrypt/binding.gyp": "",
    "node_modules/driver/binding.gyp": "",
    "node_modules/fast/binding.gyp": "",
  });
  const lines = describeAddons(
    findAddons(root, "."),
    (name) => ({ orm: "db.js" })[name],
  );
  assert.deepEqual(
    lines.slice(0, -1).map((line) => line.split(": ").pop()),
    [
      "db.js → orm → driver",
      "package.json → hash",
      "db.js → orm → peer → core",
    ],
  );
});

test("a skipped install script is named, unless it builds an addon", (context) => {
  const scripts = { postinstall: "node make.js" };
  const root = folderWith(context, {
    "a/package.json": { scripts: { test: "" } },
    "a/example/package.json": { scripts },
    "a/node_modules/@b/c/package.json": { scripts },
    "d/package.json": { scripts },
    "driver/package.json": { scripts },
  });
  assert.deepEqual(findInstallScripts(root, [["a", "driver"]]), ["@b/c", "d"]);
});

test("a file that the program imports must be packed", (context) => {
  const root = folderWith(context, {
    "a.ts": 'import "./b.js";\n// import "./c.test.js";\nrequire("./absent");',
    "b.ts": 'export * from "./api.spec"; import "./a.js";',
    "tool.js": 'require("./c.test.js");',
    "api.spec.js": "",
    "c.test.js": "",
  });
  const packed = ["a.ts", "b.ts", "tool.js"].map((name) => `${root}/${name}`);
  const files = new Map(packed.map((file) => [file, () => read(file)]));
  assert.deepEqual(unpackedImports([packed[0]], files), [
    `${root}/api.spec.js`,
  ]);
});

test("an image has compiled TypeScript and only production dependencies", (context) => {
  const root = folderWith(context, {
    "package.json": {
      type: "module",
      scripts: { start: "A=1 tsx a.ts" },
      dependencies: { used: "file:used" },
      devDependencies: { tool: "file:tool" },
    },
    "tsconfig.json": { compilerOptions: { paths: { "@/*": ["./lib/*"] } } },
    "a.ts":
      'import { B, T } from "@/b"; import c from "./c.json"; import d from "used"; console.log(B.x as T, c, d);',
    "lib/b/index.ts": "export enum B { x = 1 }; export type T = number;",
    "c.json": 2,
    "used/package.json": { name: "used", version: "1.0.0" },
    "used/index.js": "module.exports = 3;",
    "tool/package.json": { name: "tool", version: "1.0.0" },
    ".npmrc": "prefer-offline=true",
    ".dhow/select.sh": "find * -type f -print0",
    ".dhow/node-settings.json": { entry: "npm start", commands: [], files: [] },
    ".dhow/runtime/app.wasm": "",
    ".dhow/runtime/usr/lib/node/index": "",
  });
  const env = { ...process.env, DHOW_NODE_RUNTIME: ".dhow/runtime" };
  const node = (cwd, ...args) =>
    spawnSync(process.execPath, args, { cwd, env, encoding: "utf8" });
  const driver = fileURLToPath(
    new URL("../../node/project/build.mjs", import.meta.url),
  );
  const before = fs.readdirSync(root);
  const built = node(root, driver);
  assert.equal(built.status, 0, built.stderr);
  assert.deepEqual(fs.readdirSync(root), before);
  assert.deepEqual(below(`${root}/.dhow/production/node_modules`).sort(), [
    "used/index.js",
    "used/package.json",
  ]);
  const image = JSON.parse(read(`${root}/.dhow/image/dhow-image.json`));
  assert.deepEqual(image.env, { HOME: "/app", NODE_ENV: "production", A: "1" });
  fs.symlinkSync(
    image.dependencies.node_modules,
    `${root}/.dhow/image/node_modules`,
  );
  assert.equal(
    node(`${root}/.dhow/image/app`, ...image.args).stdout,
    "1 2 3\n",
  );

  write(
    `${root}/.dhow/node-settings.json`,
    JSON.stringify({
      entry: "node used && npm start",
      commands: [],
      files: [],
    }),
  );
  assert.match(
    node(root, driver).stderr,
    /^error: the start script first runs `node used\/index.js`/,
  );
});

test("a lock file that lacks a range is noticed", () => {
  const wanted = { a: "^1.0.0", b: "^2.0.0" };
  const root = { dependencies: { a: "^1.0.0", b: "^1.0.0" } };
  for (const [name, text, stale] of [
    ["npm", JSON.stringify({ packages: { "": root } }), ["b"]],
    [
      "npm",
      JSON.stringify({ dependencies: { b: { version: "2.10.0" } } }),
      ["a"],
    ],
    ["yarn", "# yarn lockfile v1\na@^1.0.0:\nb@^1.0.0:", ["b"]],
    ["yarn", '# yarn lockfile v1\n"b@^1.0.0", b@^2.0.0:', ["a"]],
    ["pnpm", "lockfileVersion: 9", []],
  ])
    assert.deepEqual(unlocked(wanted, { name, lock: "lock" }, text), stale);
});
