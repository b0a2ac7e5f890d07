// The copies of a PersistentVolume, from the record and the reports in its annotations.
import { bytes } from "./format.ts";
import type { Metadata } from "./kube.ts";
import type { Health } from "./tone.ts";

interface VolumeRecord {
  primary: string;
  members: string[];
  inSync: string[];
}

interface Report {
  fault?: string;
  copies?: Record<string, { lagBytes?: number; rebuildPercent?: number }>;
  silent?: string[];
  syncedAt?: number;
}

export interface Copy {
  node: string;
  health: Health;
  detail?: string;
}

/** Returns nothing for a volume without a record. Only the cluster can write these annotations. */
export function copiesOf({ annotations = {} }: Metadata): Copy[] {
  const record = parse<VolumeRecord>(annotations["dhow.dev/replication"]);
  if (!Array.isArray(record?.members) || !Array.isArray(record.inSync)) return [];
  const reports = new Map(Object.entries(parse<Record<string, Report>>(annotations["dhow.dev/replication-reports"]) ?? {}));
  return record.members.map((node): Copy => {
    const { fault, syncedAt } = reports.get(node) ?? {};
    const { lagBytes, rebuildPercent } = reports.get(record.primary)?.copies?.[node] ?? {};
    if (fault) return { node, health: { tone: "bad", label: "Failed" }, detail: fault };
    if (record.inSync.includes(node)) {
      if (reports.get(record.primary)?.silent?.includes(node)) return { node, health: { tone: "warn", label: "Not responding" } };
      const label = node === record.primary ? "Primary" : "In sync";
      return { node, health: { tone: "ok", label }, detail: lagBytes ? `${bytes(lagBytes)} not yet confirmed` : undefined };
    }
    if (rebuildPercent !== undefined)
      return { node, health: { tone: "busy", label: "Rebuilding" }, detail: `${rebuildPercent}%` };
    const detail = syncedAt ? `Last current at ${new Date(syncedAt * 1000).toLocaleString()}` : undefined;
    return { node, health: { tone: "warn", label: "Stale" }, detail };
  });
}

function parse<T>(json: string | undefined): T | undefined {
  try {
    return JSON.parse(json ?? "") ?? undefined;
  } catch {
    return undefined;
  }
}
