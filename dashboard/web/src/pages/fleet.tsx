// The fleet: rollouts in waves, Sites and nodes. This page is loaded on demand.
import type { JSX } from "preact";
import { useRef, useState } from "preact/hooks";
import { request } from "../client/api.ts";
import { useCluster } from "../client/cluster.ts";
import { useLoad } from "../client/load.ts";
import { withQuery } from "../core/resources.ts";
import { type Fleet, ROUTES } from "../protocol.ts";
import { Notice, Page, Pending, Prose, Section } from "../ui/basics.tsx";
import { Nodes } from "./fleet/nodes.tsx";
import { Rollout } from "./fleet/rollout.tsx";
import { Sites } from "./fleet/sites.tsx";

/** Each poll lists all Nodes, so a larger fleet is polled less often: every 10 s with 1,000 nodes. */
const POLL_MS_MIN = 2000;
const POLL_MS_PER_NODE = 10;

export function FleetPage(): JSX.Element {
  const { namespace } = useCluster();
  return (
    <Page title="Fleet">
      <View key={namespace} path={withQuery(ROUTES.fleet, { namespace })} />
    </Page>
  );
}

function View({ path }: { path: string }): JSX.Element {
  const [changes, setChanges] = useState(0);
  // The last view stays while the one after an action loads.
  const last = useRef<Fleet | undefined>(undefined);
  const size = last.current?.sites.reduce((sum, site) => sum + site.nodes.length, 0) ?? 0;
  const { value, error } = useLoad(String(changes), () => request<Fleet>(path), Math.max(POLL_MS_MIN, size * POLL_MS_PER_NODE));
  last.current = value ?? last.current;
  if (!last.current) return <Pending error={error} />;
  const { rollouts, sites, unread } = last.current;
  return (
    <>
      <Notice tone="warn" text={error && `This view may be out of date: ${error.message}`} />
      <Section title="Rollouts">
        {rollouts.map((rollout) => (
          <Rollout
            key={`${rollout.namespace}/${rollout.name}/${rollout.settings ? rollout.revision : ""}`}
            rollout={rollout}
            onChange={() => setChanges(changes + 1)}
          />
        ))}
        {rollouts.length === 0 && (
          <p class="muted">
            <Prose text='No rollouts to show. Start one with `dhow fleet update VERSION`, or annotate a DaemonSet with `dhow.dev/waves: "true"`.' />
          </p>
        )}
      </Section>
      {sites.some((site) => site.name) && <Sites sites={sites} />}
      {sites.length > 0 && <Nodes sites={sites} />}
      {unread.map(({ what, why }) => (
        <Notice key={what} tone="idle" text={`Not shown: ${what}: ${why}.`} />
      ))}
    </>
  );
}
