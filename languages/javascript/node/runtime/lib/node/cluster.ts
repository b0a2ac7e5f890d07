// A primary process that cannot fork.

import EventEmitter from "node:events";
import cluster from "__wasm_rquickjs_builtin/upstream/cluster";
import { refused } from "../unsupported.js";

export * from "__wasm_rquickjs_builtin/upstream/cluster";

const refuse = refused(
  "A cluster of processes",
  "start the server directly, and raise the replicas of its Deployment",
);

export default Object.assign(new EventEmitter(), cluster, {
  disconnect: refuse,
  fork: refuse,
  setupMaster: refuse,
  setupPrimary: refuse,
});
