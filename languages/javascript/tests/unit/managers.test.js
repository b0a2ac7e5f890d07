// Installs the production dependencies of a project with each major version of the real package managers.

import assert from "node:assert/strict";
import { execFile, execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import os from "node:os";
import path from "node:path";
import { after, before, test } from "node:test";
import { fileURLToPath } from "node:url";
import { read, remove, tool, write } from "../../node/project/system.mjs";

const DRIVER = fileURLToPath(
  new URL("../../node/project/build.mjs", import.meta.url),
);

/** The package and version of each manager, and the oldest Node.js that it needs. */
const USUAL = [
  ["npm", "installed"],
  ["pnpm", "10.18.3"],
  ["@yarnpkg/cli-dist", "4.9.4"],
];
const OTHERS = [
  ["npm", "7.24.2"],
  ["npm", "8.19.4"],
  ["npm", "9.9.4"],
  ["npm", "10.9.3"],
  ["npm", "11.6.2"],
  ["pnpm", "7.33.7"],
  ["pnpm", "8.15.9"],
  ["pnpm", "9.15.9"],
  ["pnpm", "11.29.2"],
  ["pnpm", "12.31.0"],
  ["yarn", "1.22.22"],
  ["@yarnpkg/cli-dist", "2.4.2"],
  ["@yarnpkg/cli-dist", "3.8.7"],
  ["@yarnpkg/cli-dist", "4.19.0"],
];

const root = fs.realpathSync(fs.mkdtempSync(`${os.tmpdir()}/dhow-`));
const archives = new Map();

/** Has every package in two versions, so that it would also replace the project's own. */
const registry = http.createServer((request, response) => {
  const [, name, file] =
    /^\/(@t\/\w+)(?:\/-\/\w+-(.*)\.tgz)?$/.exec(
      decodeURIComponent(request.url),
    ) ?? [];
  if (!name) return response.writeHead(404).end();
  if (file) return response.end(archive(name, file));
  const versions = ["1.0.0", "1.1.0"].map((version) => {
    const hash = (kind) => createHash(kind).update(archive(name, version));
    const dist = {
      tarball: `http://${request.headers.host}/${name}/-/${name.slice(3)}-${version}.tgz`,
      shasum: hash("sha1").digest("hex"),
      integrity: `sha512-${hash("sha512").digest("base64")}`,
    };
    return [version, { name, version, dist }];
  });
  response.setHeader("content-type", "application/json");
  response.end(
    JSON.stringify({
      name,
      "dist-tags": { latest: "1.1.0" },
      versions: Object.fromEntries(versions),
      time: Object.fromEntries(
        versions.map(([version]) => [version, "2020-01-01T00:00:00.000Z"]),
      ),
    }),
  );
});

function archive(name, version) {
  const key = `${name}@${version}`;
  if (!archives.has(key)) {
    writeAll(`${root}/package`, {
      "package.json": { name, version },
      "index.js": `module.exports = "${version}";`,
    });
    archives.set(key, execFileSync("tar", ["-czf-", "-C", root, "package"]));
  }
  return archives.get(key);
}

function writeAll(folder, files) {
  for (const [file, content] of Object.entries(files))
    write(
      `${folder}/${file}`,
      typeof content === "string" ? content : JSON.stringify(content),
    );
}

function run(cwd, script, variables = {}) {
  const env = {
    ...process.env,
    DHOW_NODE_RUNTIME: ".dhow/runtime",
    YARN_ENABLE_TELEMETRY: "0",
    XDG_CACHE_HOME: `${cwd}.cache`,
    XDG_DATA_HOME: `${cwd}.data`,
    ...variables,
  };
  return new Promise((resolve) =>
    execFile("sh", ["-c", script], { cwd, env }, (error, stdout, stderr) =>
      resolve({ isDone: !error, text: stdout + stderr }),
    ),
  );
}

before(async () => {
  process.chdir(root);
  await once(registry.listen(0, "127.0.0.1"), "listening");
});
after(() => {
  registry.close();
  registry.closeAllConnections();
  remove(root);
});

for (const row of [...USUAL, ...OTHERS]) {
  const [provider, version] = row;
  const skip =
    OTHERS.includes(row) &&
    process.env.DHOW_TEST_LATEST !== "1" &&
    "SKIPPED: it needs DHOW_TEST_LATEST=1";
  test(`${provider} ${version}`, { skip }, () => check(provider, version));
}

async function check(provider, version) {
  const name = provider.startsWith("@") ? "yarn" : provider;
  const isStrict = name === "pnpm" || name !== provider;
  const folder = `${root}/${name}-${version}`;
  const url = `http://127.0.0.1:${registry.address().port}`;
  const manifest = {
    name: "app",
    private: true,
    workspaces: ["packages/*"],
    dependencies: {
      "@t/plain": "1.0.0",
      "@t/local": "file:local",
      "@t/member": `${isStrict ? "workspace:" : ""}*`,
    },
    devDependencies: { "@t/tool": "1.0.0" },
  };
  const member = (range) => ({
    name: "@t/member",
    version: "1.0.0",
    dependencies: { "@t/inner": range },
  });
  writeAll(folder, {
    "package.json": manifest,
    "a.js": `console.log(...["plain", "local", "member"].map((it) => require("@t/" + it)));`,
    "local/package.json": {
      name: "@t/local",
      version: "1.0.0",
      dependencies: { "@t/nested": "file:../nested" },
    },
    "local/index.js": `module.exports = require("@t/nested");`,
    "nested/package.json": { name: "@t/nested", version: "1.0.0" },
    "nested/index.js": `module.exports = "own";`,
    "packages/member/package.json": member("1.0.0"),
    "packages/member/index.js": `module.exports = "own+" + require("@t/inner");`,
    ".npmrc": `@t:registry=${url}/`,
    ...(name === "pnpm" && { "pnpm-workspace.yaml": "packages: [packages/*]" }),
    ...(name !== provider && {
      "yarn.lock": "",
      ".yarnrc.yml": `npmScopes: {t: {npmRegistryServer: "${url}"}}\nunsafeHttpWhitelist: [127.0.0.1]\nglobalFolder: ${folder}.yarn`,
    }),
    ".dhow/select.sh":
      "find *.js* local nested packages -name node_modules -prune -o -type f -print0",
    ".dhow/node-settings.json": { entry: "node a.js", commands: [], files: [] },
    ".dhow/runtime/app.wasm": "",
    ".dhow/runtime/usr/lib/node/index": "",
  });
  const variables = {
    npm_config_cache: `${folder}.npm`,
    PATH: [
      ...(version === "installed" ? [] : [`${tool(provider, version)}/.bin`]),
      process.env.PATH,
    ].join(path.delimiter),
  };
  // In CI, Yarn would refuse to write the first lock file.
  const install = `YARN_ENABLE_IMMUTABLE_INSTALLS=false ${name} install`;
  const installed = await run(folder, install, variables);
  assert.ok(installed.isDone, installed.text);
  remove(`${folder}/node_modules`);
  const locks = () =>
    ["package-lock.json", "pnpm-lock.yaml", "yarn.lock"].map((file) =>
      read(`${folder}/${file}`),
    );
  const locked = locks();
  const build = () => run(folder, `node '${DRIVER}'`, variables);

  const built = await build();
  assert.ok(built.isDone && !built.text.includes("warning: "), built.text);
  assert.ok(!fs.existsSync(`${folder}/.dhow/production/node_modules/@t/tool`));
  const assemble = `cp -RL .dhow/production ${folder}.image; cp -R .dhow/image/app/. ${folder}.image`;
  const ran = await run(folder, `${assemble}; node ${folder}.image/a.js`);
  assert.equal(ran.text, "1.0.0 own own+1.0.0\n");

  writeAll(folder, { "packages/member/package.json": member("^1.1.0") });
  const outdated = await build();
  assert.equal(outdated.isDone, !isStrict, outdated.text);
  assert.match(outdated.text, /does not match package.json|OUTDATED_LOCKFILE/);
  assert.deepEqual(locks(), locked);
}
