// Starts a real cluster, `dhow ui` and headless Chromium. DHOW names the binary, and CHROMIUM another browser.

import { execFile, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { delimiter, join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as pause } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { chromium } from "playwright-core";

export const ROOT = fileURLToPath(new URL("../../..", import.meta.url));
/** Generous, because the machine may be busy. Nothing waits this long in a good run. */
const TIMEOUT_MS = Number(process.env.DHOW_TEST_TIMEOUT_MS ?? 60_000);

const DHOW = process.env.DHOW ?? join(ROOT, "target/debug/dhow");
const children = new Set();
process.on("exit", () => {
  for (const child of children) child.kill("SIGKILL");
});
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));

/** Repeats `attempt` until it returns without throwing. */
export async function eventually(attempt, timeoutMs = TIMEOUT_MS) {
  const deadline = Date.now() + timeoutMs;
  for (;;) {
    try {
      return await attempt();
    } catch (error) {
      if (Date.now() > deadline) throw error;
      await pause(100);
    }
  }
}

/** A running `dhow` and the lines that it has printed. */
class Process {
  lines = [];

  constructor(args) {
    this.child = spawn(DHOW, args, { stdio: ["ignore", "pipe", "pipe"] });
    children.add(this.child);
    this.exited = once(this.child, "exit").then(() => children.delete(this.child));
    for (const input of [this.child.stdout, this.child.stderr]) {
      createInterface({ input }).on("line", (line) => this.lines.push(line));
    }
  }

  /** Waits for a line that matches and was not returned before, and returns the pattern's first group. */
  next(pattern) {
    return eventually(() => {
      const at = this.lines.findIndex((line) => pattern.test(line));
      if (at < 0) throw new Error(`no line matches ${pattern}:\n${this.lines.join("\n")}`);
      return this.lines.splice(at, 1)[0].match(pattern)[1];
    });
  }

  async stop() {
    this.child.kill("SIGKILL");
    await this.exited;
  }
}

export class Cluster {
  directory = mkdtempSync(join(tmpdir(), "dhow-dashboard-"));
  kubeconfig = join(this.directory, "dhow.kubeconfig");
  /** An address of its own, so that clusters of other tests do not take its ports. */
  address = process.platform === "linux" ? `127.${randomInt(1, 255)}.${randomInt(1, 255)}.1` : "127.0.0.1";
  port = 0;
  dashboards = [];

  /** Starts the cluster, with two nodes. After `stop`, it starts again on the same port. */
  async start() {
    const place = ["--bind", `${this.address}:${this.port}`, "--data-dir", this.directory];
    // A nearly full disk would add warnings to the diagnosis.
    const images = ["--registry-config", this.file("registry.yaml", "garbageCollection: { highPercent: 100 }")];
    this.process = new Process(["up", ...place, ...images, "--eviction-hard", "memory.available<1Mi", "--nodes", "2"]);
    this.port = await this.process.next(/^ready: https:.*:(\d+)$/);
  }

  stop() {
    return this.process.stop();
  }

  async remove() {
    await Promise.all([this.process, ...this.dashboards].map((running) => running?.stop()));
    rmSync(this.directory, { recursive: true, force: true });
  }

  dhow(...args) {
    return this.dhowAs(this.kubeconfig, ...args);
  }

  async dhowAs(kubeconfig, ...args) {
    const options = { cwd: ROOT, maxBuffer: 1 << 28, timeout: 3 * TIMEOUT_MS };
    return (await promisify(execFile)(DHOW, ["--kubeconfig", kubeconfig, ...args], options)).stdout;
  }

  async get(...args) {
    return JSON.parse(await this.dhow("get", ...args, "-o", "json"));
  }

  apply(object) {
    return this.dhow("apply", "-f", this.file("object.json", JSON.stringify(object)));
  }

  file(name, content) {
    writeFileSync(join(this.directory, name), content);
    return join(this.directory, name);
  }

  /** Writes a kubeconfig for the service account whose token is in this Secret. */
  async kubeconfigOf(namespace, secret) {
    const token = await eventually(async () => atob((await this.get("secret", secret, "-n", namespace)).data.token));
    const authority = readFileSync(this.kubeconfig, "utf8").match(/certificate-authority-data: (\S+)/)[1];
    const cluster = { server: `https://${this.address}:${this.port}`, "certificate-authority-data": authority };
    const config = {
      "current-context": "test",
      clusters: [{ name: "test", cluster }],
      users: [{ name: "test", user: { token } }],
      contexts: [{ name: "test", context: { cluster: "test", user: "test", namespace } }],
    };
    return this.file(`${secret}.kubeconfig`, JSON.stringify(config));
  }

  /** Starts `dhow ui`. `link()` returns its next unused link. */
  dashboard(flags = [], kubeconfig = this.kubeconfig) {
    const running = new Process(["ui", "--no-open", "--port", "0", "--kubeconfig", kubeconfig, ...flags]);
    this.dashboards.push(running);
    return { link: () => running.next(/(http:\S+#token=\S+)/), stop: () => running.stop() };
  }
}

export function launchBrowser() {
  const onPath = process.env.PATH.split(delimiter).map((directory) => join(directory, "chromium"));
  const args = ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update"];
  return chromium.launch({ executablePath: process.env.CHROMIUM ?? onPath.find(existsSync), args });
}

/** Opens a link in a new browser profile, and waits until it has logged in. */
export async function logIn(browser, link) {
  const context = await browser.newContext({ baseURL: new URL(link).origin, viewport: { width: 1360, height: 900 } });
  context.setDefaultTimeout(TIMEOUT_MS);
  const page = await context.newPage();
  await page.goto(link);
  await page.getByRole("navigation").first().waitFor();
  return page;
}
