// Deploys the copy of `express` in the working directory, and compares its answers with those on Node.js 22.
//
// Usage: node run-express.mjs POSTGRES_PORT CA_FILE

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import { apply, dhow, eventually, get } from "./cluster.mjs";
import { visit } from "./visit.mjs";

const [databasePort, caFile] = process.argv.slice(2);

execFileSync("npm", ["ci", "--prefer-offline", "--no-audit"]);
assert.deepEqual(await inPod(), await onNode());

async function onNode() {
  const env = {
    ...process.env,
    ...settings("127.0.0.1", "template1", caFile),
    NODE_ENV: "production",
    PORT: "0",
  };
  execFileSync(process.execPath, ["migrate.js"], { env });
  const server = spawn(process.execPath, ["server.js"], {
    env,
    stdio: ["ignore", "pipe", "inherit"],
  });
  process.on("exit", () => server.kill("SIGKILL"));
  const port = String(await once(server.stdout, "data")).match(/\d+/);
  return visit(`http://127.0.0.1:${port}`, () => server.kill());
}

/** Uses the manifests of `dhow init`, with their migration and their volume for the uploads. */
async function inPod() {
  fs.copyFileSync(caFile, "ca.crt");
  const env = settings("host.dhow.internal", "postgres", "ca.crt");
  apply({
    apiVersion: "v1",
    kind: "Secret",
    metadata: { name: "shop-env" },
    stringData: env,
  });
  apply({
    apiVersion: "v1",
    kind: "Secret",
    metadata: { name: "shop-db" },
    stringData: { url: env.DATABASE_URL },
  });
  dhow("init");
  dhow("deploy");
  const [{ metadata, status }] = get("pods", "-l", "app=shop").items;
  const script = `const fs = require("fs");
    fs.mkdirSync("logs");
    fs.appendFileSync("package.json", " ");
    ["logs", "node_modules/picocolors", "public/../node_modules/ws"].filter(fs.existsSync).join()`;
  assert.equal(
    dhow("exec", metadata.name, "--", "node", "-p", script),
    "logs,public/../node_modules/ws\n",
  );

  // No proxy alters the requests to a node port.
  const spec = {
    type: "NodePort",
    selector: { app: "shop" },
    ports: [{ port: 3000 }],
  };
  apply({
    apiVersion: "v1",
    kind: "Service",
    metadata: { name: "direct" },
    spec,
  });
  const origin = `http://${status.hostIP}:${get("service", "direct").spec.ports[0].nodePort}`;
  await eventually(async () => (await fetch(origin)).text());
  return visit(origin, () =>
    dhow("delete", "deployment", "shop", "--no-wait"),
  ).catch((error) => {
    console.error(error);
    throw new Error(`the Pod's log:\n${dhow("logs", metadata.name)}`);
  });
}

/**
 * @param {string} host
 * @param {string} database
 * @param {string} ca
 */
function settings(host, database, ca) {
  return {
    DATABASE_URL: `postgres://dhow:secret@${host}:${databasePort}/${database}?sslmode=verify-full`,
    NODE_EXTRA_CA_CERTS: ca,
  };
}
