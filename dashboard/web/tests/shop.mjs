// Starts a cluster with the application in shop.yaml.

import assert from "node:assert/strict";
import { get } from "node:http";
import { Cluster, eventually } from "./harness.mjs";

/** A module whose `_start` calls `load_config`, which executes `unreachable`. */
function crasher() {
  const sized = (bytes) => [bytes.length, ...bytes];
  const name = (text) => sized([...Buffer.from(text)]);
  return Uint8Array.from([
    ...[0, 0x61, 0x73, 0x6d, 1, 0, 0, 0],
    ...[1, ...sized([1, 0x60, 0, 0])], // types
    ...[3, ...sized([2, 0, 0])], // functions
    ...[5, ...sized([1, 0, 1])], // memory
    ...[7, ...sized([2, ...name("_start"), 0, 0, ...name("memory"), 2, 0])], // exports
    ...[10, ...sized([2, ...sized([0, 0x10, 1, 0x0b]), ...sized([0, 0, 0x0b])])], // code
    ...[0, ...sized([...name("name"), 1, ...sized([2, 0, ...name("main"), 1, ...name("load_config")])])],
  ]);
}

/** Starts the cluster, and waits until the healthy workloads run. */
export async function startShop(cluster = new Cluster()) {
  await cluster.start();
  await cluster.dhow("push", "samples/hello-http/hello-http.wasm", "hello-http:1.0");
  await cluster.dhow("push", cluster.file("crasher.wasm", crasher()), "crasher:1.0");
  await cluster.dhow("apply", "-f", "dashboard/web/tests/shop.yaml");
  const metadata = { name: "boom", namespace: "shop" };
  await eventually(() => cluster.apply({ apiVersion: "example.com/v1", kind: "Boat", metadata, spec: { masts: 2 } }));
  for (const name of ["web", "ledger", "caller"]) {
    await cluster.dhow("rollout", "status", `deployment/${name}`, "-n", "shop");
  }
  return cluster;
}

/** Adds the application in yard.yaml. */
export async function startYard(cluster) {
  await cluster.dhow("push", "tests/guests/http.wasm", "handler:1.0");
  await cluster.dhow("apply", "-f", "dashboard/web/tests/yard.yaml");
}

/** Sends one request through an Ingress, and checks its status. */
export async function visitIngress(cluster, host = "shop.example.com", path = "/", status = 200) {
  const { annotations } = (await cluster.get("node", "dhow-1")).metadata;
  const port = annotations["dhow.dev/ingress-ports"]?.match(/\b80=(\d+)/)?.[1] ?? 80;
  const options = { host: cluster.address, port, path, headers: { host } };
  const response = await new Promise((resolve, reject) => get(options, resolve).on("error", reject));
  assert.equal(response.resume().statusCode, status);
}
