// A terminal in a container.
import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { openSocket } from "../../client/api.ts";
import { loadStyles, useLoad } from "../../client/load.ts";
import { setQuery, url } from "../../client/router.ts";
import { useObject } from "../../client/watch.ts";
import type { Pod } from "../../core/kube.ts";
import { KINDS, withQuery } from "../../core/resources.ts";
import { type ExecEnd, type PodRow, ROUTES } from "../../protocol.ts";
import { Button, Empty, type Parent, Pending, Prose, Select } from "../../ui/basics.tsx";

type Library = typeof import("../../vendor/terminal.ts");

/** The Pods that the list offers. The page of any other Pod has its own shell. */
const CHOICES_MAX = 100;

/** A choice that starts from the URL but does not follow it, because other tabs use the same parameters. */
function useChoice(name: string): [string, (value: string) => void] {
  const [value, setValue] = useState(url.value.searchParams.get(name) ?? "");
  const choose = (chosen: string): void => {
    setValue(chosen);
    if (url.value.searchParams.get("tab") === "shell") setQuery({ [name]: chosen });
  };
  return [value, choose];
}

/** A shell in one Pod of a workload. It stays in that Pod for as long as the Pod exists. */
export function WorkloadShell({ pods }: { pods: PodRow[] }): JSX.Element {
  const [chosen, setChosen] = useChoice("pod");
  const row = pods.find(({ name }) => name === chosen) ?? pods.find(({ status }) => status === "Running") ?? pods[0];
  const name = row?.name ?? "";
  useEffect(() => setChosen(name), [name]);
  const { object, error } = useObject<Pod>(KINDS.Pod, row?.namespace, name);
  if (!object) return <Pending error={error} />;
  const names = [...new Set([name, ...pods.slice(0, CHOICES_MAX).map((pod) => pod.name)])].sort();
  return (
    <Shell pod={object}>
      <Select label="Pod" value={name} options={names.map((entry) => [entry, entry])} onChange={setChosen} />
    </Shell>
  );
}

/** `children` are further controls. */
export function Shell({ pod, children }: Parent & { pod: Pod }): JSX.Element {
  const [chosen, setChosen] = useChoice("container");
  const running = pod.status?.containerStatuses?.filter(({ state }) => state?.running).map(({ name }) => name) ?? [];
  const container = running.includes(chosen) ? chosen : running[0];
  const { value: library, error } = useLoad("terminal", () =>
    Promise.all([import("../../vendor/terminal.ts"), loadStyles("terminal")]),
  );
  const parent = useRef<HTMLDivElement>(null);
  const [sessions, setSessions] = useState(0);
  const [ended, setEnded] = useState("");
  const { namespace, name } = pod.metadata;
  // "New session" opens another one.
  useEffect(() => {
    if (!library || !parent.current || !container) return;
    setEnded("");
    return open(library[0], parent.current, withQuery(ROUTES.exec, { namespace, pod: name, container }), setEnded);
  }, [library, namespace, name, container, sessions]);
  if (!container) {
    return (
      <Empty icon="terminal" title="No container is running">
        <p>A shell needs a running container. The Summary tab explains the Pod's state.</p>
        {children}
      </Empty>
    );
  }
  return (
    <>
      <div class="tools toolbar">
        {children}
        {running.length > 1 && (
          <Select label="Container" value={container} options={running.map((entry) => [entry, entry])} onChange={setChosen} />
        )}
        <span class="muted spacer" role="status">
          <Prose text={ended || "`help` lists the utilities. Shift+Tab leaves the terminal."} />
        </span>
        <Button icon="restart" look={ended ? "primary" : undefined} onClick={() => setSessions(sessions + 1)}>
          New session
        </Button>
      </div>
      {library ? (
        <div class="shell">
          <div ref={parent} />
        </div>
      ) : (
        <Pending error={error} />
      )}
    </>
  );
}

/** Connects a new terminal to a shell, and returns the function that ends both. */
function open({ Terminal, FitAddon }: Library, parent: HTMLElement, path: string, onEnd: (text: string) => void): () => void {
  const terminal = new Terminal({
    fontFamily: getComputedStyle(parent).fontFamily,
    fontSize: 13,
    lineHeight: 1.2,
    scrollback: 5000,
    theme: { background: "#0c0e13", foreground: "#e4e7ee" },
    // Output is untrusted, so the links that it may contain do nothing.
    linkHandler: { activate: () => undefined },
  });
  const fit = new FitAddon();
  terminal.loadAddon(fit);
  terminal.open(parent);
  terminal.attachCustomKeyEventHandler((event) => !(event.key === "Tab" && event.shiftKey));
  fit.fit();
  const observer = new ResizeObserver(() => parent.clientWidth > 0 && fit.fit());
  observer.observe(parent);

  const socket = openSocket(withQuery(path, { cols: String(terminal.cols), rows: String(terminal.rows) }));
  socket.binaryType = "arraybuffer";
  let end: ExecEnd | undefined;
  socket.onopen = () => terminal.focus();
  socket.onmessage = ({ data }: MessageEvent<string | ArrayBuffer>) => {
    if (typeof data === "string") end = JSON.parse(data) as ExecEnd;
    else terminal.write(new Uint8Array(data));
  };
  socket.onclose = () =>
    onEnd(end?.error?.message ?? (end ? `The shell exited with code ${end.exitCode ?? 0}.` : "The connection was lost."));
  terminal.onData((text) => socket.readyState === WebSocket.OPEN && socket.send(new TextEncoder().encode(text)));
  return () => {
    socket.onclose = null;
    socket.onmessage = null;
    socket.close();
    observer.disconnect();
    terminal.dispose();
  };
}
