// The container that a dropped program is a new build of.
import { compare } from "./format.ts";
import { templateOf, type Workload } from "./kube.ts";
import type { WorkloadKind } from "./resources.ts";

export interface Slot {
  kind: WorkloadKind;
  workload: string;
  list: "containers" | "initContainers";
  container: string;
  image: string;
  /** Unique in a namespace. */
  label: string;
}

/** Lists the containers whose image can be changed. A Job's template is fixed, and a ReplicaSet does not roll out. */
export function slotsOf(lists: [WorkloadKind, Workload[]][]): Slot[] {
  const slots: Slot[] = [];
  for (const [kind, objects] of lists.filter(([other]) => other !== "Job" && other !== "ReplicaSet")) {
    for (const object of objects) {
      for (const list of ["containers", "initContainers"] as const) {
        for (const { name: container, image = "" } of templateOf(object)?.spec[list] ?? []) {
          const workload = object.metadata.name;
          slots.push({ kind, workload, list, container, image, label: `${kind} ${workload}, container ${container}` });
        }
      }
    }
  }
  return slots.sort((a, b) => compare(a.label, b.label));
}

/** Returns the best matches for a program's name. The name of a workload counts most, then the image, then the container. */
export function likelySlots(slots: Slot[], name: string): Slot[] {
  const score = ({ workload, image, container }: Slot): number =>
    4 * Number(workload === name) + 2 * Number(image.split("/").at(-1)?.split(/[:@]/)[0] === name) + Number(container === name);
  const best = slots.reduce((most, slot) => Math.max(most, score(slot)), 1);
  return slots.filter((slot) => score(slot) === best);
}

/** Returns the strategic merge patch that changes one image. For a missing container, it would add one. */
export function imagePatch(current: Workload, { kind, list, container, label }: Slot, image: string): { spec: object } {
  if (!templateOf(current)?.spec[list]?.some(({ name }) => name === container)) throw new Error(`${label} no longer exists.`);
  const spec = { template: { spec: { [list]: [{ name: container, image }] } } };
  return { spec: kind === "CronJob" ? { jobTemplate: { spec } } : spec };
}
