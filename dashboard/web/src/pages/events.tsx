import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { useCluster } from "../client/cluster.ts";
import { useParameter } from "../client/router.ts";
import { useObjects } from "../client/watch.ts";
import { compare, number, visible } from "../core/format.ts";
import { eventTime, type KubeEvent } from "../core/kube.ts";
import { KINDS } from "../core/resources.ts";
import { matcher } from "../core/search.ts";
import { Age, Button, Empty, Filter, Page, Pending, Reference, Select, Status } from "../ui/basics.tsx";

const PAGE_EVENTS = 100;

export function Events(): JSX.Element {
  const { namespace } = useCluster();
  const [query, setQuery] = useParameter("q");
  const [type, setType] = useParameter("type");
  const matches = matcher(query);
  const keep = ({ involvedObject: { kind, namespace = "", name }, reason, message }: KubeEvent): boolean =>
    !query || matches(visible(`${kind} ${namespace}/${name} ${reason} ${message}`));
  return (
    <Page title="Events">
      <div class="tools toolbar">
        <Filter label="Filter events" value={query} onChange={setQuery} />
        <Select
          label="Type"
          value={type}
          options={[
            ["", "All events"],
            ["Warning", "Warnings"],
          ]}
          onChange={setType}
        />
      </div>
      <EventList namespace={namespace} fieldSelector={type && `type=${type}`} keep={keep} objects />
    </Page>
  );
}

interface Props {
  namespace?: string;
  fieldSelector?: string;
  /** Adds the events of a second field selector. */
  also?: string;
  keep?(event: KubeEvent): boolean;
  /** Names the object of each event. */
  objects?: boolean;
}

export function EventList({ namespace, fieldSelector, also, keep, objects }: Props): JSX.Element {
  const { items, synced, error } = useObjects<KubeEvent>(KINDS.Event, namespace, { fieldSelector });
  const more = useObjects<KubeEvent>(also ? KINDS.Event : undefined, namespace, { fieldSelector: also }).items;
  const [limit, setLimit] = useState(PAGE_EVENTS);
  const sorted = useMemo(
    () =>
      items
        .concat(more)
        .reverse()
        .sort((a, b) => compare(eventTime(b), eventTime(a))),
    [items, more],
  );
  const events = keep ? sorted.filter(keep) : sorted;
  if (events.length === 0) {
    return synced ? (
      <Empty icon="events" title="No events">
        <p>The cluster keeps events for a limited time.</p>
      </Empty>
    ) : (
      <Pending error={error} />
    );
  }
  return (
    <>
      <ol class="card events" aria-label="Events">
        {events.slice(0, limit).map((event) => {
          const times = event.series?.count ?? event.count ?? 1;
          return (
            <li key={event.metadata.uid}>
              <Status
                health={{ tone: event.type === "Warning" ? "warn" : "idle", label: visible(event.reason ?? event.type ?? "") }}
              />
              <div>
                {objects && (
                  <p>
                    <Reference {...event.involvedObject} row />{" "}
                    <span class="muted">{event.involvedObject.namespace && `in ${event.involvedObject.namespace}`}</span>
                  </p>
                )}
                <p>{visible(event.message ?? "")}</p>
              </div>
              <span class="muted">
                {times > 1 && `${number(times)}× · `}
                <Age since={eventTime(event)} /> ago
              </span>
            </li>
          );
        })}
      </ol>
      {events.length > limit && (
        <Button onClick={() => setLimit(limit + PAGE_EVENTS)}>Show more of {number(events.length)} events</Button>
      )}
    </>
  );
}
