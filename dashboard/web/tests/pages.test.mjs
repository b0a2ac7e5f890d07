// Tests the dashboard as a user sees it: in Chromium, through `dhow ui`, against a cluster that runs shop.yaml.
// The tests share the cluster and run in order; those that change the application come last.

import assert from "node:assert/strict";
import { join } from "node:path";
import { after, afterEach, before, describe, test } from "node:test";
import axe from "axe-core";
import { Cluster, eventually, launchBrowser, logIn, ROOT } from "./harness.mjs";
import { startShop, startYard, visitIngress } from "./shop.mjs";

const CALLER = "/r/apps/v1/deployments/shop/caller";
const CRASHER = "/r/apps/v1/deployments/shop/crasher";
const WEB = "/r/apps/v1/deployments/shop/web";
const GIANT = "/r/core/v1/pods/shop/giant";
const HOSTILE = '<img src=x onerror="window.pwned=1">';

const cluster = new Cluster();
let browser;
let dashboard;
let viewerDashboard;
/** The administrator's page. */
let page;
/** Uncaught exceptions, violations of the content security policy, and requests to other origins. */
const faults = [];
const pendingReviews = new Set();

before(async () => {
  browser = await launchBrowser();
  await startShop(cluster);
  dashboard = cluster.dashboard();
  viewerDashboard = cluster.dashboard([], await cluster.kubeconfigOf("shop", "viewer"));
  page = await open(dashboard);
});
afterEach(() => assert.deepEqual(faults.splice(0), []));
after(() => Promise.all([browser?.close(), cluster.remove()]));

async function open(server) {
  const opened = await logIn(browser, await server.link());
  const { origin } = new URL(opened.url());
  opened.on("pageerror", (error) => faults.push(error.stack));
  opened.on("console", (message) => /Content Security Policy/.test(message.text()) && faults.push(message.text()));
  opened.on("request", (request) => new URL(request.url()).origin !== origin && faults.push(request.url()));
  opened.on("request", (request) => request.url().endsWith("reviews") && pendingReviews.add(request));
  for (const end of ["requestfinished", "requestfailed"]) opened.on(end, (request) => pendingReviews.delete(request));
  opened.on("load", () => pendingReviews.clear());
  return opened;
}

/** Waits until an element's text has all of these strings and patterns. */
function shows(locator, ...parts) {
  return eventually(async () => {
    const text = (await locator.allInnerTexts()).join("\n");
    for (const part of parts) {
      assert.ok(typeof part === "string" ? text.includes(part) : part.test(text), `${part} is not in:\n${text}`);
    }
  });
}

async function visit(on, path, ...parts) {
  await on.goto(path);
  await shows(on.getByRole("main"), ...parts);
}

const main = () => page.getByRole("main");
const button = (name, within = page) => within.getByRole("button", { name, exact: true });
const link = (name, within = main()) => within.getByRole("link", { name, exact: true });
const row = (text) => main().getByRole("row").filter({ hasText: text });
const problem = (text) => main().getByRole("article").filter({ hasText: text });

/** Confirms the open dialog. */
async function confirm(verb) {
  await button(verb, page.getByRole("dialog")).click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
}

async function podsOf(app) {
  return (await cluster.get("pods", "-n", "shop", "-l", `app=${app}`)).items.map(({ metadata }) => metadata.name);
}

/** Runs axe-core on the current page. */
async function assertAccessible(on = page) {
  await on.evaluate(axe.source);
  const { violations } = await on.evaluate(() => window.axe.run({ resultTypes: ["violations"] }));
  const serious = violations.filter(({ impact }) => impact === "serious" || impact === "critical");
  const found = serious.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html}: ${node.failureSummary}`));
  assert.deepEqual(found, [], on.url());
}

/** Checks a view for injected markup and accessibility. With SCREENSHOTS=DIRECTORY, saves it in three layouts. */
async function inspect(on, name) {
  await assertInert(on);
  await assertAccessible(on);
  if (!process.env.SCREENSHOTS) return;
  for (const [colorScheme, width] of [
    ["dark", 1360],
    ["light", 390],
    ["light", 1360],
  ]) {
    await on.emulateMedia({ colorScheme });
    await on.setViewportSize({ width, height: 900 });
    await on.screenshot({ path: join(process.env.SCREENSHOTS, `${name}-${colorScheme}-${width}.png`), animations: "disabled" });
  }
}

test("a session survives a reload and a second tab, and a link works once", async () => {
  const address = await dashboard.link();
  const first = await logIn(browser, address);
  assert.equal(new URL(first.url()).hash, "");
  assert.deepEqual(await first.context().cookies(), []);
  await first.reload();
  await shows(first.getByRole("main"), "Overview");
  await visit(await first.context().newPage(), "/workloads", "crasher");

  const stranger = await browser.newPage();
  await visit(stranger, address, "Open the link from your terminal");
  await assertAccessible(stranger);
  await visit(stranger, await dashboard.link(), "Overview");
  await Promise.all([first.context().close(), stranger.close()]);
});

test("the overview leads from a crash loop to the trap and its stack", async () => {
  await visit(page, "/", "dhow-1", "dhow-2", "Failed requests");
  await shows(problem("shop/crasher"), "Crash loop", "load_config", "unreachable", "Next step");
  await inspect(page, "overview");
  await link("View program", problem("shop/crasher")).click();
  await shows(page.getByRole("list", { name: "Stack trace" }), /load_config\s+main/);
  await shows(main(), "exit code 134", "Compiled", "86 B");
  await assertAccessible();
});

test("the overview leads from a Pending Pod to each node's reason", async () => {
  await page.goto("/");
  await shows(problem("shop/giant"), "Insufficient cpu", "resources.requests.cpu");
  await link("See each node", problem("shop/giant")).click();
  await shows(main(), /dhow-1\s+Insufficient cpu \(requested/, /dhow-2\s+Insufficient cpu \(requested/);
  await assertAccessible();
});

test("the traffic map has rates from the Ingress inwards, and explains a denied connection", async () => {
  await page.goto("/traffic");
  await shows(page.getByRole("region", { name: "Traffic map" }), "storefront", "shop.example.com", "caller", "ledger");
  await eventually(async () => {
    await visitIngress(cluster);
    assert.match(await row("Ingress shop/storefront").innerText(), /shop\/web\s+Active/);
  });
  await shows(row("shop/caller"), /shop\/web\s+Active\s+[\d.]+\/s\s+[\d.]+ m?s/, /shop\/ledger\s+Denied/);
  await shows(problem("denied"), "shop/caller", "ledger on port 8080", "only-from-web", "app=web");
  await assertAccessible();
  await button("Draft a rule", problem("denied")).click();
  await shows(main(), "allow-caller-to-ledger-8080-ingress", "protocol: TCP");
});

test("workloads have the status that the diagnosis gives them, and none without it", async () => {
  await visit(
    page,
    "/workloads?ns=shop",
    /crasher\s+Deployment\s+Crash loop/,
    /caller\s+Deployment\s+.*denied/,
    /web\s+Deployment\s+Healthy/,
  );
  await inspect(page, "workloads");
  const tab = await page.context().newPage();
  await tab.route("**/ui/diagnosis*", (route) => route.abort());
  await visit(tab, "/workloads?ns=shop", "Problems could not be checked", /web\s+Deployment\s+Not checked/);
  assert.doesNotMatch(await tab.getByRole("main").innerText(), /Healthy/);
  await tab.close();
});

test("claims show their usage, unless its annotation is invalid", async () => {
  for (const [name, usage] of [
    ["measured", '{"bytes":1048576}'],
    ["garbled", HOSTILE],
  ]) {
    const metadata = { name, namespace: "default", annotations: { "dhow.dev/usage": usage } };
    const spec = { accessModes: ["ReadWriteOnce"], resources: { requests: { storage: "2Mi" } } };
    await cluster.apply({ apiVersion: "v1", kind: "PersistentVolumeClaim", metadata, spec });
  }
  await visit(page, "/r/core/v1/persistentvolumeclaims?ns=default", /measured\s+\w+\s+1 MiB/, /garbled\s+\w+\s+Unknown/);
  await link("measured").click();
  await shows(main(), /Used\s+1 MiB/, "Not enforced");
  await inspect(page, "claim");
  await cluster.dhow("delete", "pvc", "measured", "garbled");
});

test("a program's imports and exports are listed", async () => {
  await page.goto(`${WEB}?tab=program`);
  await shows(page.getByRole("list", { name: "Exports" }), "wasi:http/incoming-handler");
  await shows(page.getByRole("list", { name: "Imports" }), "wasi:http/types");
});

test("the logs of a workload are merged, followed and filtered", async () => {
  const pods = await podsOf("caller");
  const log = page.getByRole("log");
  await page.goto(`${CALLER}?tab=logs`);
  await shows(log, ...pods.map((pod) => `round 1 of ${pod}`));
  const last = Math.max(...(await log.innerText()).match(/(?<=round )\d+/g));
  await shows(log, `round ${last + 1} of`);
  await assertAccessible();
  await page.getByRole("searchbox", { name: "Search logs" }).fill("round 1 of");
  await shows(main(), /\b2 lines/);
});

test("a shell runs commands in a Pod, and outlives a look at another tab", async () => {
  const [pod] = await podsOf("caller");
  await visit(page, `/r/core/v1/pods/shop/${pod}?tab=shell`, "/tmp #");
  await page.keyboard.type("echo $((6 * 7)) in $HOSTNAME\n");
  await shows(main(), `42 in ${pod}`);
  await assertAccessible();
  await page.keyboard.type("code=3\n");
  await link("Summary").click();
  await shows(main(), "Containers");
  assert.equal(await main().locator(".shell").isVisible(), false);
  await link("Shell").click();
  await main().locator(".shell").click();
  await page.keyboard.type("exit $code\n");
  await shows(main(), "exited with code 3");
});

test("charts show a workload's processor time and requests", async () => {
  await page.goto(`${WEB}?tab=metrics`);
  await shows(main().getByRole("figure"), /CPU\s+[\d.]*[1-9]/, /Memory\s+[\d.]+ [KM]iB/, /Requests\s+[\d.]*[1-9][\d.]*\/s/);
  await main().locator("canvas").first().waitFor();
  await assertAccessible();
});

test("a custom object has the server's columns, and an edit is tried before it is saved", async () => {
  await page.goto("/resources?q=boat");
  await link("Boats").click();
  await shows(main().getByRole("table"), "Masts", /boom\s+shop\s+2/);
  await assertAccessible();
  await link("boom").click();
  await link("YAML").click();
  const editor = page.getByRole("textbox", { name: "YAML" });
  const propose = async (masts) => {
    await editor.getByText("masts").click();
    await page.keyboard.press("End");
    await page.keyboard.press("Shift+Home");
    await page.keyboard.insertText(`masts: ${masts}`);
    await button("Review changes").click();
  };
  await propose("many");
  await shows(page.getByRole("main").or(page.getByRole("dialog")), /spec\.masts.*integer/);
  await page.keyboard.press("Escape");
  await propose("3");
  await shows(page.getByRole("dialog"), /-\s+masts: 2/, /\+\s+masts: 3/);
  await assertAccessible();
  const masts = async () => (await cluster.get("boat", "boom", "-n", "shop")).spec.masts;
  assert.equal(await masts(), 2);
  await confirm("Save");
  assert.equal(await masts(), 3);
  await assertAccessible();
});

test("a Secret's values do not reach the browser until they are asked for", async () => {
  const received = [];
  const tab = await page.context().newPage();
  tab.on("websocket", (socket) => socket.on("framereceived", ({ payload }) => received.push(payload)));
  await tab.route("**/k8s/**", async (route) => {
    const response = await route.fetch();
    received.push(await response.text());
    await route.fulfill({ response });
  });
  await visit(tab, "/r/core/v1/secrets", "password");
  await link("password", tab).click();
  await shows(tab.getByRole("main"), "admin", "Reveal values");
  const value = new RegExp(`correct-horse|${btoa("correct-horse")}`);
  assert.doesNotMatch(received.join(), value);
  await button("Reveal values", tab).click();
  await shows(tab.getByRole("main"), "correct-horse");
  assert.match(received.join(), value);
  await tab.unrouteAll({ behavior: "ignoreErrors" });
  await tab.close();
});

test("hostile names, annotations, events and logs stay text", async () => {
  const name = `${HOSTILE}hostile name`;
  for (const [path, ...parts] of [
    ["/r/rbac.authorization.k8s.io/v1/roles?ns=shop", name],
    [`/r/rbac.authorization.k8s.io/v1/roles/shop/${encodeURIComponent(name)}`, name, "Created"],
    ["/r/core/v1/configmaps/shop/hostile", `${HOSTILE}hostile annotation`, "<script>window.pwned=1</script>"],
    ["/events?q=hostile", HOSTILE, "hostile event", "<b>Bold</b>"],
    [`${CALLER}?tab=logs&q=hostile`, HOSTILE, "hostile log"],
    ["/logs?q=hostile", HOSTILE, "hostile log"],
  ]) {
    await visit(page, path, ...parts);
    await assertInert(page);
  }
});

async function assertInert(on) {
  assert.equal(await on.locator('img[src="x"], main script, a[href^="javascript:"]').count(), 0, on.url());
  assert.ok(!(await on.locator("main").innerText()).includes("\x1b"), on.url());
  assert.equal(await on.evaluate(() => window.pwned), undefined, on.url());
}

test("the keyboard alone reaches pages and objects", async () => {
  await visit(page, "/", "Overview");
  await page.keyboard.type("gw");
  await shows(main(), "Workloads", "ledger");
  await page.keyboard.press("Control+k");
  await page.keyboard.type("giant");
  await shows(page.getByRole("dialog"), "Pod in shop");
  await assertAccessible();
  await page.keyboard.press("Enter");
  await page.waitForURL(`**${GIANT}`);
});

test("the dark theme and a narrow screen are accessible, and need no sideways scrolling", async () => {
  const phone = await page.context().newPage();
  await phone.setViewportSize({ width: 390, height: 800 });
  await phone.emulateMedia({ colorScheme: "dark" });
  for (const [path, text] of [
    ["/", "load_config"],
    ["/workloads", "ledger"],
    ["/events", "hostile event"],
    [`${CRASHER}?tab=yaml`, "apiVersion"],
  ]) {
    await visit(phone, path, text);
    await assertAccessible(phone);
    assert.ok(await phone.evaluate(() => document.documentElement.scrollWidth <= innerWidth), path);
  }
  await visit(phone, "/r/core/v1/pods", "Pending");
  const { x, width } = await phone.getByRole("cell", { name: "Pending" }).boundingBox();
  assert.ok(x + width <= 390, `the status ends at ${x + width} px`);
  await phone.close();
});

test("a user who may only view one namespace gets its data, explanations and no actions", async () => {
  const viewer = await open(viewerDashboard);
  const [pod] = await podsOf("web");
  for (const [path, ...parts] of [
    ["/", "shop/crasher", "load_config", "shop/giant"],
    ["/workloads", "web", "ledger"],
    ["/workloads?ns=kube-system", "You do not have access"],
    ["/events?q=hostile", "hostile event"],
    ["/logs?q=hostile", "hostile log"],
    [`${CALLER}?tab=logs`, /round \d+ of/],
    [`${WEB}?tab=metrics`, /CPU\s+[\d.]*[1-9]/, /Requests\s+[\d.]*[1-9]/],
    ["/r/core/v1/pods?q=web", /Running\s+0\s+[\d.]+m\s+[\d.]+ [KM]iB/],
    ["/?ns=default", "You do not have access", "Namespace field"],
    [`${WEB}?tab=yaml`, "apiVersion", "Read-only"],
    [`${CRASHER}?tab=program`, "load_config", "may not pull this image"],
    [`${GIANT}?tab=scheduling`, "Insufficient cpu", "right to list nodes"],
    [`/r/core/v1/pods/shop/${pod}?tab=shell`, "Running"],
    ["/traffic", "Ingress shop/storefront", /shop\/web\s+Active/, "only-from-web"],
    ["/deploy", "You may not deploy"],
    ["/r/core/v1/secrets", "You do not have access"],
    ["/r/core/v1/nodes", "You do not have access"],
  ]) {
    await visit(viewer, path, ...parts);
    await assertNoActions(viewer);
  }
  await viewer.context().close();
});

test("`--read-only` offers no actions to an administrator", async () => {
  const server = cluster.dashboard(["--read-only"]);
  const reader = await open(server);
  await visit(reader, WEB, "2 of 2 ready");
  await assertNoActions(reader);
  await visit(reader, "/deploy", "read-only");
  await server.stop();
  await shows(reader.getByRole("alert"), "disconnected");
  await reader.context().close();
});

async function assertNoActions(on) {
  // Actions appear once their access reviews are answered.
  await eventually(() => assert.equal(pendingReviews.size, 0));
  await on.evaluate(() => new Promise(requestAnimationFrame));
  const name = /^(Scale|Restart|Pause|Undo|Delete|Deploy|Shell|Draft a rule|Review changes)$/;
  assert.deepEqual(await on.getByRole("button", { name }).or(on.getByRole("link", { name })).allInnerTexts(), [], on.url());
}

test("a workload is expanded, scaled, restarted, paused and rolled back", async () => {
  const spec = async () => (await cluster.get("deployment", "web", "-n", "shop")).spec;
  await page.goto("/workloads");
  await button("Expand web").click();
  await shows(main().getByRole("table"), "ReplicaSet", ...(await podsOf("web")));
  await assertAccessible();
  await link("web").click();
  await button("Scale").click();
  await page.getByRole("spinbutton", { name: "Replicas" }).fill("3");
  await confirm("Scale");
  await shows(main(), "3 of 3 ready");
  await assertAccessible();
  await button("Restart").click();
  await confirm("Restart");
  await shows(main(), "revision 2");
  assert.ok((await spec()).template.metadata.annotations["kubectl.kubernetes.io/restartedAt"]);
  await button("Pause").click();
  await button("Resume").waitFor();
  assert.equal((await spec()).paused, true);
  await button("Resume").click();
  await button("Undo").click();
  await confirm("Undo");
  await shows(main(), "revision 3");
  assert.equal((await spec()).template.metadata.annotations, undefined);
});

test("a .wasm file and pasted YAML are deployed, and a file that is no program is refused", async () => {
  await page.goto("/workloads");
  await link("Deploy", page).waitFor();
  const dataTransfer = await page.evaluateHandle(() => {
    const transfer = new DataTransfer();
    transfer.items.add(new File(["plain text"], "broken.wasm"));
    return transfer;
  });
  await eventually(async () => {
    await main().dispatchEvent("drop", { dataTransfer });
    assert.equal(new URL(page.url()).pathname, "/deploy");
  });
  await shows(main(), /broken\.wasm.*(Wasm|WebAssembly)/);
  await main().locator("input[type=file]").setInputFiles(join(ROOT, "samples/hello-http/hello-http.wasm"));
  await shows(main(), /Pushed hello-http:\w{12}/);
  await assertAccessible();
  await button("Review changes").click();
  await confirm("Apply");
  await shows(main(), "hello-http", "1 of 1 ready");
  const [{ nodePort }] = (await cluster.get("service", "hello-http")).spec.ports;
  await eventually(async () => assert.ok((await fetch(`http://${cluster.address}:${nodePort}`)).ok));

  await page.goto("/deploy");
  await page.getByRole("textbox", { name: "Manifest" }).fill("{apiVersion: v1, kind: ConfigMap, metadata: {name: pasted}}");
  await button("Review changes").click();
  await confirm("Apply");
  await cluster.get("configmap", "pasted");
});

test("a new build keeps the replicas and the Service of a running application", async () => {
  await cluster.dhow("scale", "deployment/hello-http", "--replicas", "2");
  await page.goto("/deploy");
  await main().locator("input[type=file]").setInputFiles(join(ROOT, "samples/hello-http/hello-http.wasm"));
  await shows(main(), "Only the image changes");
  await button("Review changes").click();
  await shows(page.getByRole("dialog"), "Deployment hello-http", "Unchanged");
  assert.doesNotMatch(await page.getByRole("dialog").innerText(), /Service/);
});

test("Deploy and the editor do not overwrite changes that the user has not seen", async () => {
  const map = (value) => ({ apiVersion: "v1", kind: "ConfigMap", metadata: { name: "raced" }, data: { value } });
  const dialog = page.getByRole("dialog");
  const propose = async (...objects) => {
    await page.goto("/deploy");
    await page.getByRole("textbox", { name: "Manifest" }).fill(JSON.stringify({ kind: "List", items: objects }));
    await button("Review changes").click();
    await dialog.waitFor();
  };
  await propose(map("a"), map("b"));
  await shows(dialog, "lists this object twice");
  for (const event of ["created", "changed"]) {
    await propose(map("mine"));
    await cluster.apply(map(event));
    await button("Apply", dialog).click();
    await shows(dialog, `${event} since this review`);
  }
  await propose(map("mine"));
  await confirm("Apply");

  await visit(page, "/r/core/v1/configmaps/default/raced?tab=yaml", "value: mine", "Edit the text");
  await page.getByRole("textbox", { name: "YAML" }).getByText("mine").click();
  await page.keyboard.press("End");
  await page.keyboard.insertText("-edited");
  await cluster.apply(map("theirs"));
  await button("Review changes").click();
  await shows(main(), "overwrite a change to data.value");
  await cluster.dhow("delete", "configmap", "raced");
  await shows(main(), "does not exist", "mine-edited");
  await cluster.apply(map("mine"));
  await shows(main(), "Saving applies your changes to the new one", "mine-edited");
  await button("Review changes").click();
  await confirm("Save");
  assert.equal((await cluster.get("configmap", "raced")).data.value, "mine-edited");
});

function grantViewer(namespace, kind, name) {
  return cluster.apply({
    apiVersion: "rbac.authorization.k8s.io/v1",
    kind: "RoleBinding",
    metadata: { name, namespace },
    roleRef: { apiGroup: "rbac.authorization.k8s.io", kind, name },
    subjects: [{ kind: "ServiceAccount", name: "viewer", namespace: "shop" }],
  });
}

test("Delete spares an object that replaced the one in its dialog", async () => {
  const metadata = { name: "replaced", namespace: "kube-system" };
  const rules = [{ apiGroups: [""], resources: ["configmaps"], verbs: ["get", "delete"] }];
  const create = (key) => cluster.apply({ apiVersion: "v1", kind: "ConfigMap", metadata, data: { [key]: "" } });
  await cluster.apply({ apiVersion: "rbac.authorization.k8s.io/v1", kind: "Role", metadata, rules });
  await grantViewer("kube-system", "Role", "replaced");
  await create("original");
  const viewer = await open(viewerDashboard);
  await visit(viewer, "/r/core/v1/configmaps/kube-system/replaced", "original");
  await button("Delete", viewer).click();
  // Without the right to watch, the page polls. Its polls fail during the replacement, so it never sees the object absent.
  await viewer.route("**/configmaps/replaced", (route) => route.abort());
  await cluster.dhow("delete", "configmap", "replaced", "-n", "kube-system");
  await create("successor");
  await viewer.unrouteAll();
  await shows(viewer.locator("main"), "successor");
  await button("Delete", viewer.getByRole("dialog")).click();
  await shows(viewer.getByRole("dialog"), /precondition/i);
  await cluster.get("configmap", "replaced", "-n", "kube-system");
  await viewer.context().close();
});

test("a malformed address and a page that fails are explained", async () => {
  await visit(page, "/r/core/v1/pods/shop/%E0", "There is no such page");
  const tab = await page.context().newPage();
  await tab.route("**/ui/traffic*", (route) => route.fulfill({ json: {} }));
  await visit(tab, "/traffic", "This page could not be shown");
  await tab.close();
});

test("the overview reports no problems only if everything could be checked", async () => {
  const rules = [{ apiGroups: ["", "apps"], resources: ["pods", "deployments", "replicasets"], verbs: ["list", "watch"] }];
  await cluster.apply({ apiVersion: "rbac.authorization.k8s.io/v1", kind: "Role", metadata: { name: "partial" }, rules });
  await grantViewer("default", "Role", "partial");
  const viewer = await open(viewerDashboard);
  await visit(viewer, "/?ns=default", "Could not be checked", /ingresses/i);
  assert.doesNotMatch(await viewer.getByRole("main").innerText(), /No problems/);
  await inspect(viewer, "unchecked");
  await grantViewer("default", "ClusterRole", "view");
  await shows(viewer.getByRole("main"), "No problems");
  await viewer.context().close();
});

test("the log search finds the lines of a deleted Pod", async () => {
  const [pod] = await podsOf("caller");
  await cluster.dhow("delete", "pod", pod, "-n", "shop");
  await page.goto("/logs");
  await page.getByRole("searchbox", { name: "Search logs" }).fill(`round 1 of ${pod}`);
  await shows(main(), `${pod} (deleted)`, /\b1 line\b/);
  await assertAccessible();
});

test("a list that spans several pages of the API is complete", async () => {
  const item = (_, number) => ({ apiVersion: "v1", kind: "ConfigMap", metadata: { name: `many-${number}` } });
  await cluster.apply({ kind: "List", items: Array.from({ length: 120 }, item) });
  await visit(page, "/r/core/v1/configmaps?ns=default&q=many-", "120 of");
});

describe("a team in a strictly isolated namespace", () => {
  const HANDLER = "/r/core/v1/pods/yard/handler";
  const GATE = "/r/networking.k8s.io/v1/ingresses/yard/gate";
  const PROGRAM = join(ROOT, "samples/hello-http/hello-http.wasm");
  let administrator;
  let kubeconfig;

  before(async () => {
    await startYard(cluster);
    kubeconfig = await cluster.kubeconfigOf("yard", "editor");
    administrator = page;
    page = await open(cluster.dashboard([], kubeconfig));
  });
  after(async () => {
    await page.context().close();
    page = administrator;
  });

  test("summaries show rules, variables, mounts and probes as text", async () => {
    for (const [name, path, ...parts] of [
      ["ingress", GATE, HOSTILE, /typo \(Exact\)\s+Service misspelt, port 80/, "Next step"],
      [
        "route",
        "/r/gateway.networking.k8s.io/v1/httproutes/yard/split",
        HOSTILE,
        "Gateway edge, section web",
        "weight 9",
        "x-team",
      ],
      ["gateway", "/r/gateway.networking.k8s.io/v1/gateways/yard/edge", "web: HTTP on port 8088", "*.yard.test"],
      ["policy", "/r/networking.k8s.io/v1/networkpolicies/shop/only-from-web", /Pods with app=web\s+All ports/],
      ["role", "/r/rbac.authorization.k8s.io/v1/roles/yard/reader", `named ${HOSTILE}`, "get, watch"],
      ["binding", "/r/rbac.authorization.k8s.io/v1/rolebindings/yard/editor", `User ${HOSTILE}`, "ClusterRole edit"],
      [
        "pod",
        HANDLER,
        HOSTILE,
        /TOKEN\s+Secret keys, key token/,
        /\/keys\s+Secret keys\s+read-only/,
        /TCP on port 8080\s+Every 30 s/,
      ],
    ]) {
      await visit(administrator, path, ...parts);
      await inspect(administrator, name);
    }
    assert.doesNotMatch(await administrator.content(), /battery-staple/);
  });

  test("a search covers lines that the tab has not loaded, ignores colors, and leads to their context", async () => {
    await visit(page, "/r/core/v1/pods/yard/writer?tab=logs", "2100", "starts with the last 2,000 lines");
    await page.getByRole("searchbox", { name: "Search logs" }).fill("ERROR: red");
    await shows(main(), /\b1 line\b/, /[A-Z][a-z]{2} \d\d, [\d:]+\s+ERROR: red text/);
    const time = Date.parse(await page.getByRole("log").locator("time").getAttribute("title"));
    await button("Context").click();
    await shows(page.getByRole("log", { name: "Context" }), `${HOSTILE} before`, /red text.*\n10$/s);
    await inspect(page, "context");
    await visit(page, `/logs?q=red+text&since=range&from=${new Date(time - 1000).toISOString()}`, /\b1 line\b/);
    await inspect(page, "range");
    await page.getByLabel("From").fill("2020-01-01T00:00");
    await page.getByLabel("Until").fill("2020-01-02T00:00");
    await shows(main(), "No lines match");
  });

  test("an Ingress that answers 503 is on the overview and on the map", async () => {
    await page.goto("/traffic");
    await eventually(async () => {
      await visitIngress(cluster, "yard.example.com", "/typo", 503);
      assert.match(await main().innerText(), /Ingress yard\/gate\s+Service yard\/misspelt\s+Proxy errors/);
    });
    await shows(main(), "503: no endpoint is ready");
    await inspect(page, "traffic");
    await page.goto("/");
    await shows(problem("Service yard/misspelt"), "app=handlr", /Affects.*Ingress gate/);
    await shows(problem("absent"), "gate");
    await inspect(page, "problems");
  });

  test("the Program tab has the trap of a request", async () => {
    await eventually(() => visitIngress(cluster, "yard.example.com", "/panic", 500));
    await visit(page, `${HANDLER}?tab=program`, "Last trap", "Trapped in a handler", "unreachable");
    await inspect(page, "trap");
  });

  test("a CronJob runs on demand, and its Job's duration advances", async () => {
    await page.goto("/r/batch/v1/cronjobs/yard/nightly");
    await button("Run now").click();
    await confirm("Run");
    await shows(main(), /nightly-manual-\w{5}/, "CronJob nightly");
    await eventually(async () => assert.equal((await cluster.get("jobs", "-n", "yard")).items[0].status.ready, 1));
    await page.goto("/r/batch/v1/jobs");
    const duration = () => row("nightly").getByRole("cell").nth(3).innerText();
    const first = await duration();
    await eventually(async () => assert.notEqual(await duration(), first));
  });

  test("the other end of a call is named only to those who may read its namespace", async () => {
    await visit(page, "/traffic", /Other namespaces\s+Denied/);
    assert.doesNotMatch(await main().innerText(), /shop|ledger/);
    await administrator.goto("/traffic?ns=shop");
    await button("Draft a rule", administrator.getByRole("article").filter({ hasText: "yard/nightly" })).click();
    await shows(administrator.getByRole("main"), "kubernetes.io/metadata.name: yard", "app: nightly");
  });

  test("a dropped build changes one image and nothing else, and stays in the namespace", async () => {
    const volumeMounts = [{ name: "data", mountPath: "/data" }];
    const containers = [
      { name: "sidecar", image: "handler:1.0" },
      {
        name: "hello",
        image: "hello-http:1.0",
        env: [{ name: "A", value: "1" }],
        ports: [{ containerPort: 9000 }],
        volumeMounts,
      },
    ];
    const labels = { app: "hello-http" };
    const template = { metadata: { labels }, spec: { containers, volumes: [{ name: "data", emptyDir: {} }] } };
    const spec = { replicas: 0, selector: { matchLabels: labels }, template };
    await page.goto("/deploy");
    await page
      .getByRole("textbox", { name: "Manifest" })
      .fill(JSON.stringify({ apiVersion: "apps/v1", kind: "Deployment", metadata: { name: "hello-http" }, spec }));
    await button("Review changes").click();
    await confirm("Apply");
    const stored = async () => (await cluster.get("deployment", "hello-http", "-n", "yard")).spec;
    const expected = await stored();

    await page.goto("/deploy");
    await main().locator("input[type=file]").setInputFiles(PROGRAM);
    const target = page.getByRole("combobox", { name: "Target" });
    const preselected = await target.inputValue();
    await inspect(page, "drop");
    expected.template.spec.containers[1].image = (await main().innerText()).match(/yard\/hello-http:\w{12}/)[0];
    await target.selectOption("A new application");
    await button("Review changes").click();
    await shows(page.getByRole("dialog"), "Refused", "This object exists");
    await confirm("Cancel");
    await target.selectOption(preselected);
    await button("Review changes").click();
    await confirm("Apply");
    assert.deepEqual(await stored(), expected);
    await assert.rejects(cluster.get("service", "hello-http", "-n", "yard"), /not found/);
  });

  test("`dhow run` pushes into the namespace, and finds its address without the right to list nodes", async () => {
    const output = await cluster.dhowAs(kubeconfig, "run", "ran", "--image", PROGRAM);
    assert.match(output, /^pushed yard\/ran:/);
    assert.match(output, new RegExp(`ready: http://${cluster.address}:\\d+`));
    await visit(administrator, "/r/core/v1/pods", "ran-", /\d [KM]iB/);
    await inspect(administrator, "pods");
  });

  test("a rollout in waves is paused, approved and undone without the right to list nodes", async () => {
    const labels = { app: "till" };
    const deploy = (release, approval) => {
      const annotations = { "dhow.dev/waves": "true", "dhow.dev/waves-pause": "0s", "dhow.dev/waves-approval": approval };
      const containers = [{ name: "till", image: "hello-http:1.0", args: [release] }];
      const spec = { selector: { matchLabels: labels }, template: { metadata: { labels }, spec: { containers } } };
      return cluster.apply({
        apiVersion: "apps/v1",
        kind: "DaemonSet",
        metadata: { name: "till", namespace: "yard", annotations },
        spec,
      });
    };
    await deploy("old", "false");
    await visit(page, "/fleet", "Complete", "2 of 2 nodes", /Not shown:.*nodes/);
    await deploy("new", "true");
    await shows(main(), "AwaitingApproval", "1 of 2 nodes");
    await inspect(page, "waves");
    for (const [verb, phase] of [
      ["Pause", "Paused"],
      ["Resume", "AwaitingApproval"],
      ["Approve", "Complete"],
    ]) {
      await button(verb).click();
      await confirm(verb);
      await shows(main(), phase);
    }
    await button("Undo").click();
    await confirm("Undo");
    assert.deepEqual((await cluster.get("daemonset", "till", "-n", "yard")).spec.template.spec.containers[0].args, ["old"]);
    await cluster.dhow("delete", "daemonset", "till", "-n", "yard", "--cascade=foreground");
  });

  test("the fleet page shows an agent's last failure as text", async () => {
    const failure = { version: "2.0.0", attempt: 0, reason: "Exited", message: "it exited with code 1", log: [HOSTILE] };
    const annotations = { "dhow.dev/agent-status": JSON.stringify({ version: "1.0.0", installed: "1.0.0", failure }) };
    await cluster.apply({
      apiVersion: "v1",
      kind: "Node",
      metadata: { name: "kiosk", labels: { "dhow.dev/site": "quay" }, annotations },
    });
    await visit(administrator, "/fleet", /quay\s+\S.*\s+0\/1\s+1\.0\.0 \(1\)/, "dhow-2");
    await inspect(administrator, "fleet");
    await button("Exited", administrator).click();
    await shows(administrator.getByRole("dialog"), "It exited with code 1", HOSTILE);
    await assertInert(administrator);
    await cluster.dhow("delete", "node", "kiosk");
  });

  test("a drain asks before it loses a Pod, and waits for a disruption budget", async () => {
    const dialog = administrator.getByRole("dialog");
    await administrator.goto("/r/core/v1/nodes/dhow-2");
    await button("Drain", administrator).click();
    await shows(dialog, /yard\/handler\s+Nothing creates this Pod again/, "emptyDir");
    assert.ok(await button("Drain", dialog).isDisabled());
    assert.equal((await cluster.get("node", "dhow-2")).spec.unschedulable, undefined);
    await dialog.getByRole("checkbox").check();
    await inspect(administrator, "drain");
    await button("Drain", dialog).click();
    await shows(dialog, /yard\/handler\s+.*disruption budget/);
    await cluster.dhow("delete", "poddisruptionbudget", "handler", "-n", "yard");
    await dialog.waitFor({ state: "detached" });
    await assert.rejects(cluster.get("pod", "handler", "-n", "yard"), /not found/);
    await button("Uncordon", administrator).click();
    await button("Cordon", administrator).waitFor();
  });
});

test("pages report an outage, and recover after a restart of the cluster without a reload", async () => {
  const [pod] = await podsOf("caller");
  const logs = await page.context().newPage();
  await visit(logs, `/r/core/v1/pods/shop/${pod}?tab=logs`, "round 1 of");
  await visit(page, "/workloads", "ledger");
  await cluster.stop();
  await shows(page.getByRole("alert"), "unreachable");
  await shows(main(), "ledger");
  await assertAccessible();
  await cluster.start();
  await page.getByRole("alert").waitFor({ state: "detached" });
  await cluster.dhow("scale", "deployment/ledger", "--replicas", "2", "-n", "shop");
  await shows(row("ledger"), "2/2");
  // The container has started again. The lines of both runs are there, each once.
  await shows(logs.getByRole("log"), /round 1 of.*round 1 of.*round 2 of/s);
  assert.equal((await logs.getByRole("log").innerText()).match(/round 1 of/g).length, 2);
});
