// The measurements of `dhow-benches dashboard`. The argument is the number of Pods; a tenth of them are rolled out.

import { setTimeout as pause } from "node:timers/promises";
import { Cluster, eventually, launchBrowser, logIn } from "./harness.mjs";

const PODS = Number(process.argv[2]);
const ROLLED = Math.ceil(PODS / 10);
const LOADS = 5;
const CHANGES = 30;
const PATIENCE_MS = 20 * 60_000;

const figure = (name, value) => console.log(name.padEnd(58), value);
const count = (number) => number.toLocaleString("en-US");

function spread(times) {
  const sorted = times.toSorted((a, b) => a - b);
  return `median ${Math.round(sorted[sorted.length >> 1])} ms, worst ${Math.round(sorted.at(-1))} ms`;
}

function deployment(name, replicas) {
  const template = { metadata: { labels: { app: name } }, spec: { containers: [{ name, image: "hello-http:1.0" }] } };
  const spec = { replicas, selector: { matchLabels: { app: name } }, template };
  return { apiVersion: "apps/v1", kind: "Deployment", metadata: { name }, spec };
}

function rolledOut(cluster, name) {
  return eventually(async () => {
    const { metadata, spec, status } = await cluster.get("deployment", name);
    const counts = [status.replicas, status.updatedReplicas, status.availableReplicas];
    if (status.observedGeneration === metadata.generation && counts.every((each) => each === spec.replicas)) return;
    await pause(500);
    throw new Error(`${name} is not rolled out: ${JSON.stringify(status)}`);
  }, PATIENCE_MS);
}

/** Returns the time from the start of the navigation to the frame in which the page's text matches. */
async function load(page, path, pattern) {
  await page.goto(path, { waitUntil: "commit" });
  const shown = (source) => new RegExp(source).test(document.querySelector("main")?.textContent) && performance.now();
  return (await page.waitForFunction(shown, pattern)).jsonValue();
}

/** Returns the times from sending a change to the API until the page shows it. */
async function changeTimes(page) {
  await load(page, "/r/core/v1/configmaps/default/probe", "probe");
  return page.evaluate(async (rounds) => {
    const session = Object.values(localStorage).find((value) => /^[0-9a-f]{32}$/.test(value));
    const headers = { "X-Dhow-Token": session, "Content-Type": "application/merge-patch+json" };
    const times = [];
    for (let round = 0; round < rounds; round++) {
      const [value, start] = [crypto.randomUUID(), performance.now()];
      const body = JSON.stringify({ data: { value } });
      await fetch("/k8s/api/v1/namespaces/default/configmaps/probe", { method: "PATCH", headers, body });
      while (!document.querySelector("main").textContent.includes(value)) await new Promise(requestAnimationFrame);
      times.push(performance.now() - start);
    }
    return times;
  }, CHANGES);
}

/** Returns the times between the page's frames while `work` runs. A key or a click waits for one of them. */
async function frameTimes(page, work) {
  await page.evaluate(() => {
    window.frameStarts = [];
    const note = () => {
      window.frameStarts.push(performance.now());
      requestAnimationFrame(note);
    };
    note();
  });
  await work();
  const starts = await page.evaluate(() => window.frameStarts);
  return starts.slice(1).map((start, index) => start - starts[index]);
}

const cluster = new Cluster();
const browser = await launchBrowser();
try {
  await cluster.start();
  await cluster.dhow("push", "samples/hello-http/hello-http.wasm", "hello-http:1.0");
  await cluster.apply({ apiVersion: "v1", kind: "ConfigMap", metadata: { name: "probe" } });
  await cluster.apply(deployment("rolled", ROLLED));
  await cluster.apply(deployment("steady", PODS - ROLLED));
  for (const name of ["rolled", "steady"]) await rolledOut(cluster, name);

  const overview = `${count(PODS)}\\s*of ${count(PODS)} ready`;
  const start = performance.now();
  const page = await logIn(browser, await cluster.dashboard().link());
  await page
    .getByRole("main")
    .getByText(`of ${count(PODS)} ready`)
    .waitFor();
  figure(`from starting \`dhow ui\` to an overview of ${PODS} Pods`, `${Math.round(performance.now() - start)} ms`);
  const bytes = await page.evaluate(() => {
    const files = [...performance.getEntriesByType("navigation"), ...performance.getEntriesByType("resource")];
    const own = new Map(files.filter(({ name }) => !/\/(k8s|ui)\//.test(name)).map((file) => [file.name, file.encodedBodySize]));
    return [...own.values()].reduce((sum, size) => sum + size, 0);
  });
  figure("files loaded for the overview, compressed", `${(bytes / 1000).toFixed(1)} KB`);

  const workloads = `${PODS - ROLLED}/${PODS - ROLLED}`;
  for (const [name, path, pattern] of [
    ["overview", "/", overview],
    ["workloads", "/workloads", workloads],
    ["first rows of the list of Pods", "/r/core/v1/pods", "rolled-"],
    ["whole list of Pods", "/r/core/v1/pods", `${count(PODS)} of ${count(PODS)}`],
  ]) {
    const times = [];
    for (let round = 0; round < LOADS; round++) times.push(await load(page, path, pattern));
    figure(`page load with ${PODS} Pods: ${name}`, spread(times));
  }
  figure("from a write to the page, back to back", spread(await changeTimes(page)));

  await load(page, "/workloads", workloads);
  await page.getByRole("button", { name: "Expand rolled" }).click();
  const frames = await frameTimes(page, async () => {
    await cluster.dhow("rollout", "restart", "deployment/rolled");
    await rolledOut(cluster, "rolled");
  });
  figure(`time between frames during a rollout of ${ROLLED}`, spread(frames));
} finally {
  await Promise.all([browser.close(), cluster.remove()]);
}
