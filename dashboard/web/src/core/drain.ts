// Which Pods a drain evicts, and what is lost with them.
import { controllerOf, type Pod } from "./kube.ts";

function hasEnded({ status }: Pod): boolean {
  return status?.phase === "Succeeded" || status?.phase === "Failed";
}

/** A DaemonSet ignores a cordon, so it would replace its Pod on the same node. */
export function isEvicted(pod: Pod): boolean {
  return hasEnded(pod) || controllerOf(pod.metadata)?.kind !== "DaemonSet";
}

export function lossesOf(pod: Pod): string[] {
  if (hasEnded(pod)) return [];
  return [
    !controllerOf(pod.metadata) && "Nothing creates this Pod again.",
    pod.spec.volumes?.some(({ emptyDir }) => emptyDir) && "The data in its emptyDir volumes is deleted.",
  ].flatMap((loss) => loss || []);
}
