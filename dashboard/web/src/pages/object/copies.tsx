// The copies of a replicated volume, on the pages of the volume and of its claim.
import type { JSX } from "preact";
import { useObject } from "../../client/watch.ts";
import { type Copy, copiesOf } from "../../core/copies.ts";
import { visible } from "../../core/format.ts";
import { condition, type KubeObject, type Node } from "../../core/kube.ts";
import { KINDS, pagePath } from "../../core/resources.ts";
import { Link, Section, Status } from "../../ui/basics.tsx";

/** A user who may not read the volume sees its copies only in the claim's conditions. */
export function ClaimCopies({ claim }: { claim: KubeObject }): JSX.Element | null {
  const { volumeName } = (claim.spec ?? {}) as { volumeName?: string };
  const { object } = useObject<KubeObject>(KINDS.PersistentVolume, undefined, volumeName);
  return object ? <Copies volume={object} /> : null;
}

export function Copies({ volume }: { volume: KubeObject }): JSX.Element | null {
  const copies = copiesOf(volume.metadata);
  if (copies.length === 0) return null;
  return (
    <Section title="Copies">
      <ul class="card events" aria-label="Copies">
        {copies.map((copy) => (
          <CopyRow key={copy.node} {...copy} />
        ))}
      </ul>
    </Section>
  );
}

function CopyRow({ node, health, detail }: Copy): JSX.Element {
  const { object } = useObject<Node>(KINDS.Node, undefined, node);
  const isDown = object && condition(object, "Ready")?.status !== "True";
  return (
    <li>
      <Link to={pagePath(KINDS.Node, { name: node })} row>
        {node}
      </Link>
      <p class="muted">{visible([isDown && "The node is not ready", detail].filter(Boolean).join(". "))}</p>
      <Status health={isDown ? { ...health, tone: "bad" } : health} />
    </li>
  );
}
