// The scheduler's verdict on each node.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { usePoll } from "../../client/cluster.ts";
import { number, sentence } from "../../core/format.ts";
import type { Pod } from "../../core/kube.ts";
import { KINDS, pagePath, withQuery } from "../../core/resources.ts";
import { ROUTES, type Scheduling } from "../../protocol.ts";
import { Button, Link, Notice, Pending, Prose, Status } from "../../ui/basics.tsx";
import { ObjectProblems } from "../../ui/problem.tsx";

const PAGE_NODES = 100;

export function SchedulingTab({ pod }: { pod: Pod }): JSX.Element {
  const { namespace, name } = pod.metadata;
  const { value, error } = usePoll<Scheduling>(withQuery(ROUTES.scheduling, { namespace, pod: name }), 10_000);
  const [limit, setLimit] = useState(PAGE_NODES);
  const chosen = pod.spec.nodeName;
  return (
    <>
      {chosen ? (
        <Notice tone="ok" text={`The Pod is bound to \`${chosen}\`. This is how the scheduler judges each node now.`} />
      ) : (
        <ObjectProblems resource={KINDS.Pod} metadata={pod.metadata} />
      )}
      {!value && <Pending error={error} />}
      <Notice tone="idle" text={value?.notice} />
      {!!value?.nodes.length && (
        <ul class="card events" aria-label="Nodes">
          {value.nodes.slice(0, limit).map((node) => (
            <li key={node.name}>
              <Link to={pagePath(KINDS.Node, node)} row>
                {node.name}
              </Link>
              <div>
                {node.refusals.map(({ rule, reason }) => (
                  <p key={rule + reason}>
                    <Prose text={sentence(reason)} /> <span class="chip">{rule}</span>
                  </p>
                ))}
                {node.score !== undefined && node.refusals.length === 0 && <p class="muted">Score {number(node.score)}</p>}
              </div>
              <Status
                health={
                  node.name === chosen
                    ? { tone: "ok", label: "Chosen" }
                    : node.refusals.length > 0
                      ? { tone: "bad", label: "Does not fit" }
                      : { tone: "ok", label: "Fits" }
                }
              />
            </li>
          ))}
        </ul>
      )}
      {value && value.nodes.length > limit && <Button onClick={() => setLimit(limit + PAGE_NODES)}>Show more nodes</Button>}
    </>
  );
}
