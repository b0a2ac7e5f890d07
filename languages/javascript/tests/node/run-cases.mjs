// Runs each script in `cases` on Node.js and in a Pod. It must print `ok` and exit by itself with status 0.
// `NAME.dhow.js` runs only in the Pod, and so do the rows of `commands.json`.
// `cases/support/comparison.js` runs on both, and each checks the other's results.
//
// Run it with Node.js 22, which the runtime implements: `.ci/install node22` installs that.
//
// Usage: DHOW_NODE_RUNTIME=FOLDER node run-cases.mjs [PREFIX...]

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { apply, dhow, eventually, get } from "./cluster.mjs";

const CASE_SECONDS_MAX = 120;

const source = fileURLToPath(new URL("cases", import.meta.url));
const prefixes = process.argv.length > 2 ? process.argv.slice(2) : [""];
const cases = fs
  .readdirSync(source)
  .filter(
    (file) =>
      /\.[cm]?js$/.test(file) && prefixes.some((it) => file.startsWith(it)),
  );
const commands = prefixes.some((it) => "commands".startsWith(it))
  ? JSON.parse(
      fs.readFileSync(new URL("commands.json", import.meta.url), "utf8"),
    )
  : [];
const compares = prefixes.some((it) => "crypto".startsWith(it));
assert.notEqual(cases.length + commands.length, 0, "no case matches");

const folder = fs.mkdtempSync(path.join(os.tmpdir(), "cases-"));
process.on("exit", () => fs.rmSync(folder, { recursive: true }));
const app = path.join(folder, "app");
fs.cpSync(source, app, { recursive: true, verbatimSymlinks: true });
const description = {
  version: 1,
  runtime: process.env.DHOW_NODE_RUNTIME,
  name: "node",
  args: ["-e", "setInterval(() => {}, 1e6)"],
};
fs.writeFileSync(
  path.join(folder, "dhow-image.json"),
  JSON.stringify(description),
);
const name = `cases-${process.pid}`;
const image = `cases:${process.pid}`;
dhow("push", folder, image);

// This also compiles the runtime, outside the time of any case.
const container = {
  name: "node",
  image,
  resources: { limits: { memory: "256Mi" } },
};
apply({
  apiVersion: "v1",
  kind: "Pod",
  metadata: { name },
  spec: { containers: [container], terminationGracePeriodSeconds: 0 },
});
await eventually(() => {
  const { status } = get("pod", name);
  assert.equal(status.phase, "Running", JSON.stringify(status));
});
for (const { args, code, output } of commands) {
  report(
    `node ${args.join(" ")}`,
    run(["dhow", "exec", name, "--", "node", ...args]),
    code,
    output ?? "",
  );
}
if (compares) compareCrypto();
dhow("delete", "pod", name);

for (const [index, file] of cases.entries()) {
  const containers = [{ ...container, command: ["node", file] }];
  report(
    `${file} in a Pod`,
    await runPod(`${name}-${index}`, {
      containers,
      activeDeadlineSeconds: CASE_SECONDS_MAX,
    }),
  );
  if (!file.includes(".dhow."))
    report(`${file} on Node.js`, run([process.execPath, file]));
}

function compareCrypto() {
  const script = "support/comparison.js";
  const pod = ["dhow", "exec", "-i", name, "--", "node", script];
  const native = [process.execPath, script];
  let record = "{}";
  for (const [maker, checker, title] of [
    [pod, native, "Node.js checks the crypto of a Pod"],
    [native, pod, "a Pod checks the crypto of Node.js"],
  ]) {
    const made = run([...maker, "make"], record);
    record = made.stdout;
    report(
      title,
      made.status === 0 ? run([...checker, "check"], record) : made,
    );
  }
}

/**
 * Runs a Pod to its end, and removes it.
 * @param {string} name
 * @param {object} spec
 * @returns {Promise<{ status: number | undefined, output: string }>}
 */
async function runPod(name, spec) {
  apply({
    apiVersion: "v1",
    kind: "Pod",
    metadata: { name },
    spec: { ...spec, restartPolicy: "Never" },
  });
  const state = await eventually(() => {
    const { status } = get("pod", name);
    if (!["Succeeded", "Failed"].includes(status.phase))
      throw new Error(`${name}: ${JSON.stringify(status)}`);
    return status.containerStatuses[0].state;
  });
  const output = dhow("logs", name);
  dhow("delete", "pod", name, "--no-wait");
  return { status: state.terminated?.exitCode, output };
}

/**
 * @param {string[]} command
 * @param {string} [input]
 */
function run([program, ...args], input) {
  const { status, stdout, stderr } = spawnSync(program, args, {
    cwd: app,
    input,
    encoding: "utf8",
    timeout: CASE_SECONDS_MAX * 1000,
  });
  return { status, stdout, output: `${stdout}${stderr}` };
}

/**
 * @param {string} title
 * @param {{ status: unknown, output: string }} result
 */
function report(
  title,
  { status, output },
  expectedStatus = 0,
  expectedText = "\nok\n",
) {
  if (status === expectedStatus && `\n${output}`.includes(expectedText))
    return console.log(`passed: ${title}`);
  console.log(`FAILED with status ${status}: ${title}\n${output}`);
  process.exitCode = 1;
}
