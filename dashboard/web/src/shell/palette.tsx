// The command palette: pages, actions, kinds, namespaces and objects by name.
import type { JSX } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { Cell, useCell } from "../client/cell.ts";
import { useCluster } from "../client/cluster.ts";
import { navigate } from "../client/router.ts";
import { useObjects, usePods, useTable, useWorkloads } from "../client/watch.ts";
import { controllerOf } from "../core/kube.ts";
import { apiVersionOf, browsable, KINDS, pagePath, pluralName, type Resource } from "../core/resources.ts";
import { rank } from "../core/search.ts";
import { Dialog } from "../ui/dialog.tsx";
import { Icon, type IconName } from "../ui/icon.tsx";
import { toggleTheme } from "../ui/theme.ts";
import { DEPLOY, LISTS, PAGES } from "./places.ts";

const RESULTS_MAX = 40;

export interface Command {
  label: string;
  detail?: string;
  icon: IconName;
  run(): void;
}

/** The actions of the object on the current page. */
export const pageCommands = new Cell<Command[]>([]);

interface Props {
  mayDeploy: boolean;
  selectNamespace(name: string): void;
  onClose(): void;
}

function useCommands({ mayDeploy, selectNamespace }: Props): Command[] {
  const { namespace, resources, clusterWide } = useCluster();
  const go = (path: string) => (): void => navigate(path);
  const open = (resource: Resource, icon: IconName, object: { name: string; namespace?: string }): Command => ({
    label: object.name,
    detail: resource.kind + (object.namespace ? ` in ${object.namespace}` : ""),
    icon,
    run: () => navigate(pagePath(resource, object)),
  });
  const places = [...PAGES, ...(mayDeploy ? [DEPLOY] : []), ...LISTS];
  const namespaces = useObjects(KINDS.Namespace).items.map(({ metadata }) => metadata.name);
  return [
    ...useCell(pageCommands),
    ...places.map(({ label, icon, path }) => ({ label, icon, detail: "Page", run: go(path) })),
    { label: "Switch theme", detail: "Light or dark", icon: "theme", run: toggleTheme },
    ...useWorkloads(namespace).lists.flatMap(([kind, objects]) =>
      objects.flatMap(({ metadata }) =>
        kind === "ReplicaSet" && controllerOf(metadata) ? [] : open(KINDS[kind], "workloads", metadata),
      ),
    ),
    ...useTable(KINDS.Service, namespace).items.map(({ metadata }) => open(KINDS.Service, "service", metadata)),
    ...useObjects(KINDS.Node).items.map(({ metadata }) => open(KINDS.Node, "node", metadata)),
    ...[...(clusterWide ? [""] : []), ...namespaces].map(
      (name): Command => ({
        label: name || "All namespaces",
        detail: "Switch namespace",
        icon: "grid",
        run: () => selectNamespace(name),
      }),
    ),
    ...browsable(resources)
      .filter((resource) => !places.some(({ label }) => label === pluralName(resource)))
      .map(
        (resource): Command => ({
          label: pluralName(resource),
          detail: [apiVersionOf(resource), ...(resource.shortNames ?? [])].join(" · "),
          icon: "grid",
          run: go(pagePath(resource)),
        }),
      ),
    ...usePods(namespace).items.map((pod) => open(KINDS.Pod, "pod", pod)),
  ];
}

export function Palette(props: Props): JSX.Element {
  const [query, setQuery] = useState("");
  const [position, setPosition] = useState(0);
  const results = rank(useCommands(props), query, RESULTS_MAX);
  const active = Math.min(position, results.length - 1);
  useLayoutEffect(() => document.getElementById(`result-${active}`)?.scrollIntoView({ block: "nearest" }), [active]);
  const run = (command: Command | undefined): void => {
    if (!command) return;
    props.onClose();
    // The palette must close first, so that the focus can move to whatever the command opens.
    setTimeout(command.run);
  };
  const onKeyDown = (event: KeyboardEvent): void => {
    const step = { ArrowDown: 1, ArrowUp: results.length - 1 }[event.key];
    if (step === undefined && event.key !== "Enter") return;
    event.preventDefault();
    if (step === undefined) run(results[active]);
    else if (results.length > 0) setPosition((active + step) % results.length);
  };
  const onInput = (text: string): void => {
    setQuery(text);
    setPosition(0);
  };
  return (
    <Dialog title="Command palette" look="palette" onClose={props.onClose}>
      <label>
        <Icon name="search" />
        <input
          role="combobox"
          aria-label="Search pages, objects and actions"
          placeholder="Search pages, objects and actions"
          aria-expanded={results.length > 0}
          aria-controls="results"
          aria-activedescendant={active >= 0 ? `result-${active}` : undefined}
          autocomplete="off"
          spellcheck={false}
          value={query}
          onInput={(event) => onInput(event.currentTarget.value)}
          onKeyDown={onKeyDown}
        />
        <kbd>esc</kbd>
      </label>
      <div id="results" role="listbox" aria-label="Results" hidden={results.length === 0}>
        {results.map((command, index) => (
          // biome-ignore lint/a11y/useKeyWithClickEvents: The input handles the keys.
          <div
            key={index}
            id={`result-${index}`}
            role="option"
            tabIndex={-1}
            aria-selected={index === active}
            onPointerMove={() => setPosition(index)}
            onClick={() => run(command)}
          >
            <Icon name={command.icon} />
            <span>{command.label}</span>
            <span class="muted">{command.detail}</span>
          </div>
        ))}
      </div>
      {results.length === 0 && (
        <p class="empty" role="status">
          Nothing matches.
        </p>
      )}
    </Dialog>
  );
}
