// The frame around all pages.
import type { JSX } from "preact";
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { type ApiError, request, session } from "../client/api.ts";
import { useCell } from "../client/cell.ts";
import { ClusterContext, can, discover, useCan, useCluster } from "../client/cluster.ts";
import { deploy } from "../client/draft.ts";
import { useLoad } from "../client/load.ts";
import { navigate, scoped, setQuery, url } from "../client/router.ts";
import { link } from "../client/streams.ts";
import { useObjects } from "../client/watch.ts";
import { sentence } from "../core/format.ts";
import { KINDS, withQuery } from "../core/resources.ts";
import { type Info, ROUTES } from "../protocol.ts";
import { Button, Empty, Link, Page, Pending, Prose, Select, Status } from "../ui/basics.tsx";
import { Toasts } from "../ui/dialog.tsx";
import { Icon } from "../ui/icon.tsx";
import { dark, toggleTheme } from "../ui/theme.ts";
import { MODIFIER, type Overlay, Shortcuts, useShortcuts } from "./keys.tsx";
import { Palette } from "./palette.tsx";
import { DEPLOY, LISTS, PAGES, type Place } from "./places.ts";
import { Route } from "./routes.tsx";

const DISCOVERY_MS = 60_000;

export function App(): JSX.Element {
  if (useCell(session)) return <SignedIn />;
  return (
    <main class="gate">
      <img src="/assets/icon.svg" alt="" width={44} height={44} />
      <h1>Open the link from your terminal</h1>
      <p class="muted">
        Each link works once, and a session ends when <code>dhow ui</code> stops. Open the newest link that it has printed, or
        start it again:
      </p>
      <pre class="output">dhow ui</pre>
    </main>
  );
}

function SignedIn(): JSX.Element {
  const address = useCell(url);
  const { value: info, error } = useLoad("info", () => request<Info>(ROUTES.info));
  const access = useLoad("access", () => can("list", KINDS.Pod));
  // The index of kinds and the pages of custom kinds must see a definition that was just created.
  const custom = /^\/(resources|r\/[^/]*\.)/.test(address.pathname);
  const latest = useLoad(`discovery ${custom}`, discover, custom ? DISCOVERY_MS / 6 : DISCOVERY_MS).value;
  const known = useRef(latest ?? []);
  known.current = latest ?? known.current;
  const resources = known.current;
  const clusterWide = access.value ?? false;
  const namespace = address.searchParams.get("ns") || (clusterWide ? "" : (info?.namespace ?? ""));
  const cluster = useMemo(() => info && { info, namespace, clusterWide, resources }, [info, namespace, clusterWide, resources]);
  if (!cluster) return <main class="gate">{error && <Pending error={error} />}</main>;
  return (
    <ClusterContext.Provider value={cluster}>
      <Frame
        page={
          access.value === undefined ? <Waiting error={access.error} /> : <Route key={address.pathname} path={address.pathname} />
        }
      />
    </ClusterContext.Provider>
  );
}

function Waiting({ error }: { error?: ApiError }): JSX.Element {
  return error ? (
    <Page title="Not connected">
      <Pending error={error} />
    </Page>
  ) : (
    <div class="page">
      <Pending />
    </div>
  );
}

/** Selects a namespace. On the page of an object, goes to the list of its kind. */
function selectNamespace(ns: string): void {
  const list = /^\/r(\/[^/]+){3}(?=\/.)/.exec(location.pathname)?.[0];
  if (list) navigate(withQuery(list, { ns }));
  setQuery({ ns });
}

function Frame({ page }: { page: JSX.Element }): JSX.Element {
  const { info, namespace } = useCluster();
  const { pathname } = useCell(url);
  const [overlay, setOverlay] = useState<Overlay>();
  const [menu, setMenu] = useState(false);
  const main = useRef<HTMLElement>(null);
  const mayDeploy = !!useCan("create", KINDS.Deployment, { namespace: namespace || info.namespace });
  const dragging = useFileDrop(mayDeploy);
  useShortcuts(setOverlay);
  // A new page starts at its top, and takes the focus.
  useEffect(() => {
    setMenu(false);
    main.current?.scrollTo(0, 0);
    if (!main.current?.contains(document.activeElement)) main.current?.focus();
  }, [pathname]);
  const close = (): void => setOverlay(undefined);
  return (
    <div class={`app ${menu ? "menu-open" : ""}`}>
      <Sidebar showKeys={() => setOverlay("keys")} skip={() => main.current?.focus()} />
      <header class="topbar">
        <button
          type="button"
          class="button square quiet menu"
          aria-label="Menu"
          aria-expanded={menu}
          onClick={() => setMenu(!menu)}
        >
          <Icon name={menu ? "close" : "menu"} />
        </button>
        <NamespacePicker />
        <button type="button" class="button search" aria-keyshortcuts="Control+K Meta+K" onClick={() => setOverlay("palette")}>
          <Icon name="search" />
          <span>Search</span>
          <kbd>{MODIFIER} K</kbd>
        </button>
        <span class="spacer" />
        {info.readOnly && <span class="chip">Read-only</span>}
        {mayDeploy && (
          <Link to={DEPLOY.path} look="button primary">
            <Icon name="plus" />
            Deploy
          </Link>
        )}
      </header>
      <Outage />
      <main ref={main} tabIndex={-1}>
        {page}
      </main>
      {overlay === "palette" && <Palette mayDeploy={mayDeploy} selectNamespace={selectNamespace} onClose={close} />}
      {overlay === "keys" && <Shortcuts onClose={close} />}
      {dragging && (
        <div class="drop-overlay">
          <Empty icon="upload" title="Drop a .wasm file or a manifest" />
        </div>
      )}
      <Toasts />
    </div>
  );
}

function Sidebar({ showKeys, skip }: { showKeys(): void; skip(): void }): JSX.Element {
  const { info } = useCluster();
  const { state } = useCell(link);
  const health = {
    live: ["ok", "Live"],
    connecting: ["idle", "Connecting"],
    offline: ["bad", "Disconnected"],
    unreachable: ["bad", "Unreachable"],
  } as const;
  return (
    <nav class="sidebar" aria-label="Main">
      <button type="button" class="button skip" onClick={skip}>
        Skip to content
      </button>
      <p class="brand">
        <img src="/assets/icon.svg" alt="" width={24} height={24} />
        Dhow
      </p>
      {PAGES.map((place) => (
        <NavLink key={place.path} place={place} />
      ))}
      <p class="group">Resources</p>
      {LISTS.map((place) => (
        <NavLink key={place.path} place={place} />
      ))}
      <div class="sidebar-foot">
        <div class="tools">
          <span class="spacer">
            <Status health={{ tone: health[state][0], label: health[state][1] }} />
          </span>
          <Button icon="keyboard" label="Keyboard shortcuts" look="quiet" onClick={showKeys} />
          <Button
            icon="theme"
            label={`Switch to the ${useCell(dark) ? "light" : "dark"} theme`}
            look="quiet"
            onClick={toggleTheme}
          />
        </div>
        <small title={info.server}>{info.server.replace("https://", "")}</small>
        <small>
          Dhow {info.version} ·{" "}
          <a href="/assets/licenses.txt" target="_blank" rel="noreferrer">
            Licenses
          </a>
        </small>
      </div>
    </nav>
  );
}

function NavLink({ place: { label, icon, path, resource } }: { place: Place }): JSX.Element | null {
  const { pathname } = useCell(url);
  const allowed = useCan("list", resource, { namespace: useCluster().namespace });
  const current =
    pathname === path || pathname.startsWith(`${path}/`) || (path === "/workloads" && /^\/r\/(apps|batch)\//.test(pathname));
  if (allowed === false) return null;
  return (
    <a href={scoped(path)} aria-current={current ? "page" : undefined}>
      <Icon name={icon} />
      {label}
    </a>
  );
}

function NamespacePicker(): JSX.Element {
  const { namespace, clusterWide } = useCluster();
  const { items, error } = useObjects(KINDS.Namespace);
  // A user who may not list namespaces types the name.
  if (error?.code === 403) {
    return (
      <input
        aria-label="Namespace"
        placeholder="Namespace"
        key={namespace}
        defaultValue={namespace}
        onChange={(event) => selectNamespace(event.currentTarget.value.trim())}
      />
    );
  }
  const names = [...new Set([...(clusterWide ? [""] : []), namespace, ...items.map(({ metadata }) => metadata.name)])].sort();
  return (
    <Select
      label="Namespace"
      value={namespace}
      options={names.map((name) => [name, name || "All namespaces"])}
      onChange={selectNamespace}
    />
  );
}

function Outage(): JSX.Element | null {
  const current = useCell(link);
  if (current.state === "live" || current.state === "connecting") return null;
  const [title, detail] =
    current.state === "unreachable"
      ? ["The cluster is unreachable.", sentence(current.message ?? "")]
      : ["The dashboard is disconnected.", "`dhow ui` does not respond."];
  return (
    <p class="outage" role="alert">
      <Icon name="warning" />
      <span>
        <strong>{title}</strong> <Prose text={detail} /> This page shows the last known state, and reconnects by itself.
      </span>
    </p>
  );
}

/** Opens the Deploy page for a file that is dropped anywhere. Returns whether a file is over the window. */
function useFileDrop(enabled: boolean): boolean {
  const [depth, setDepth] = useState(0);
  useEffect(() => {
    const onDrag = (event: DragEvent): void => {
      if (!event.dataTransfer?.types.includes("Files")) return;
      // Otherwise the browser would leave the page to show the file, or the editor would insert it.
      event.preventDefault();
      event.stopPropagation();
      const step = { dragenter: 1, dragleave: -1, dragover: 0 }[event.type];
      setDepth((old) => (step === undefined ? 0 : Math.max(0, old + step)));
      const [file] = event.dataTransfer.files;
      if (enabled && event.type === "drop" && file) deploy(file);
    };
    const listening = new AbortController();
    for (const type of ["dragenter", "dragover", "dragleave", "drop"] as const)
      addEventListener(type, onDrag, { capture: true, signal: listening.signal });
    return () => listening.abort();
  }, [enabled]);
  return enabled && depth > 0;
}
