// Cordons a node and evicts its Pods.
import { isEvicted, lossesOf } from "../core/drain.ts";
import type { Pod } from "../core/kube.ts";
import { apiPath, KINDS, type Query, withQuery } from "../core/resources.ts";
import { asError, kube, MERGE_PATCH } from "./api.ts";

const RETRY_MS = 2000;

export interface Plan {
  pods: Pod[];
  /** The server's warnings about the cordon, such as a volume that has its only copy on the node. */
  warnings: string[];
}

export interface Progress {
  left: number;
  /** The Pods whose eviction is refused for now, each with the reason. */
  refused: [Pod, string][];
}

export function planDrain(node: string): Promise<Plan> {
  return cordon(node, { dryRun: "All" });
}

/** Returns once the Pods that the node had at the cordon are gone. Refuses a loss that `accepted` does not have. */
export async function drain(
  node: string,
  accepted: Plan,
  signal: AbortSignal,
  report: (progress: Progress) => void,
): Promise<void> {
  let { pods } = await cordon(node, {});
  const [known, wanted] = [uidsOf(accepted.pods), uidsOf(pods)];
  const unseen = pods.find((pod) => !known.has(pod.metadata.uid) && lossesOf(pod).length > 0);
  if (unseen) {
    throw new Error(
      `Pod \`${unseen.metadata.name}\` has arrived since this review. The node is cordoned, and nothing was evicted. Cancel, and drain it again.`,
    );
  }
  report({ left: pods.length, refused: [] });
  while (pods.length > 0) {
    const refused: Progress["refused"] = [];
    for (const pod of pods) {
      signal.throwIfAborted();
      const refusal = !pod.metadata.deletionTimestamp && (await evict(pod));
      if (refusal) refused.push([pod, refusal]);
    }
    report({ left: pods.length, refused });
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    pods = (await podsOn(node)).filter(({ metadata }) => wanted.has(metadata.uid));
  }
}

function uidsOf(pods: Pod[]): Set<string | undefined> {
  return new Set(pods.map(({ metadata }) => metadata.uid));
}

async function cordon(node: string, query: Query): Promise<Plan> {
  const warnings: string[] = [];
  const body = { spec: { unschedulable: true } };
  await kube(withQuery(apiPath(KINDS.Node, undefined, node), query), {
    ...MERGE_PATCH,
    body,
    onWarning: (text) => warnings.push(text),
  });
  return { pods: await podsOn(node), warnings };
}

async function podsOn(node: string): Promise<Pod[]> {
  const { items } = await kube<{ items: Pod[] }>(withQuery(apiPath(KINDS.Pod), { fieldSelector: `spec.nodeName=${node}` }));
  return items.filter(isEvicted);
}

/** Returns the reason for a refusal. One Pod's refusal does not hold back the others. */
async function evict({ metadata: { namespace, name, uid } }: Pod): Promise<string | undefined> {
  const body = {
    apiVersion: "policy/v1",
    kind: "Eviction",
    metadata: { namespace, name },
    deleteOptions: { preconditions: { uid } },
  };
  return kube(`${apiPath(KINDS.Pod, namespace, name)}/eviction`, { body }).then(
    () => undefined,
    (error) => (asError(error).code === 404 ? undefined : asError(error).message),
  );
}
