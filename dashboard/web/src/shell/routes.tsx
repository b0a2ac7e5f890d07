import type { JSX } from "preact";
import { useErrorBoundary } from "preact/hooks";
import { useCluster } from "../client/cluster.ts";
import { useLoad } from "../client/load.ts";
import { KINDS } from "../core/resources.ts";
import { Deploy } from "../pages/deploy.tsx";
import { Events } from "../pages/events.tsx";
import { Kinds, List } from "../pages/list.tsx";
import { Logs } from "../pages/logs.tsx";
import { ObjectPage } from "../pages/object/page.tsx";
import { Overview } from "../pages/overview.tsx";
import { TrafficPage } from "../pages/traffic.tsx";
import { Workloads } from "../pages/workloads.tsx";
import { Button, Empty, Link, Page, Pending } from "../ui/basics.tsx";

const PAGES = new Map([
  ["/", Overview],
  ["/workloads", Workloads],
  ["/traffic", TrafficPage],
  ["/fleet", Fleet],
  ["/logs", Logs],
  ["/events", Events],
  ["/resources", Kinds],
  ["/deploy", Deploy],
]);

/** Shows the page for a path. A page that fails does not take the navigation with it. */
export function Route({ path }: { path: string }): JSX.Element {
  const [error, retry] = useErrorBoundary((thrown) => reportError(thrown));
  const Fixed = PAGES.get(path);
  if (!error) return Fixed ? <Fixed /> : <ResourceRoute path={path} />;
  return (
    <Page title="Error">
      <Empty icon="error" title="This page could not be shown">
        <p>{String(error)}</p>
        <Button onClick={retry}>Try again</Button>
      </Empty>
    </Page>
  );
}

function Fleet(): JSX.Element {
  const { value: page, error } = useLoad("fleet", () => import("../pages/fleet.tsx"));
  if (page) return <page.FleetPage />;
  return (
    <Page title="Fleet">
      <Pending error={error} />
    </Page>
  );
}

/** Decodes the parts of a path. One with a malformed escape has none. */
function segments(path: string): string[] {
  try {
    return path.replace(/\/$/, "").split("/").map(decodeURIComponent);
  } catch {
    return [];
  }
}

function ResourceRoute({ path }: { path: string }): JSX.Element {
  const { resources } = useCluster();
  const [, prefix, group, version, plural, ...names] = segments(path);
  const resource = [...Object.values(KINDS), ...resources].find(
    (entry) => prefix === "r" && (entry.group || "core") === group && entry.version === version && entry.plural === plural,
  );
  if (resource && names.length === 0) return <List resource={resource} />;
  if (resource && names.length === (resource.namespaced ? 2 : 1)) {
    return <ObjectPage resource={resource} namespace={names.at(-2)} name={names.at(-1) ?? ""} />;
  }
  if (prefix === "r" && resources.length === 0)
    return (
      <div class="page">
        <Pending />
      </div>
    );
  return (
    <Page title="Not found">
      <Empty icon="search" title="There is no such page">
        <Link to="/" look="button">
          Go to the overview
        </Link>
      </Empty>
    </Page>
  );
}
