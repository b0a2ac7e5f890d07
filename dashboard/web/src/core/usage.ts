// The usage of a PersistentVolumeClaim, from its annotation.
import { quantity } from "./format.ts";
import type { KubeObject } from "./kube.ts";

export interface Usage {
  bytes: number;
  /** Zero if it is unknown. */
  capacity: number;
  enforced: boolean;
  fullSince?: number;
  refusedAt?: number;
}

/** Returns nothing if the annotation is missing or invalid. Anyone who may edit the claim can write it. */
export function usageOf({ metadata, status }: KubeObject): Usage | undefined {
  try {
    const { bytes, limit, fullSince, refusedAt } = JSON.parse(metadata.annotations?.["dhow.dev/usage"] ?? "");
    if (!Number.isSafeInteger(bytes) || bytes < 0) return undefined;
    const capacity = quantity((status as { capacity?: { storage?: string } } | undefined)?.capacity?.storage);
    return { bytes, capacity, enforced: typeof limit === "number", fullSince: time(fullSince), refusedAt: time(refusedAt) };
  } catch {
    return undefined;
  }
}

function time(value: unknown): number | undefined {
  return (typeof value === "string" && Date.parse(value)) || undefined;
}
