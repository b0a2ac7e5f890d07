import { KINDS, pagePath, pluralName, type Resource } from "../core/resources.ts";
import type { IconName } from "../ui/icon.tsx";

export interface Place {
  label: string;
  icon: IconName;
  path: string;
  /** The key that opens the page after G. */
  key?: string;
  /** The kind that the caller must be able to list. */
  resource?: Resource;
}

function kind(resource: Resource, icon: IconName, key?: string, label = pluralName(resource)): Place {
  return { label, icon, path: pagePath(resource), key, resource };
}

export const PAGES: Place[] = [
  { label: "Overview", icon: "overview", path: "/", key: "o" },
  { label: "Workloads", icon: "workloads", path: "/workloads", key: "w" },
  { label: "Traffic", icon: "traffic", path: "/traffic", key: "t" },
  { label: "Fleet", icon: "fleet", path: "/fleet", key: "f" },
  { label: "Logs", icon: "logs", path: "/logs", key: "l" },
  { label: "Events", icon: "events", path: "/events", key: "e", resource: KINDS.Event },
];

export const LISTS: Place[] = [
  kind(KINDS.Pod, "pod", "p"),
  kind(KINDS.Service, "service", "s"),
  kind(KINDS.Ingress, "globe"),
  kind(KINDS.NetworkPolicy, "shield", undefined, "Network policies"),
  kind(KINDS.ConfigMap, "file"),
  kind(KINDS.Secret, "lock"),
  kind(KINDS.PersistentVolumeClaim, "disk", undefined, "Volume claims"),
  kind(KINDS.Node, "node", "n"),
  { label: "All kinds", icon: "grid", path: "/resources", key: "a" },
];

export const DEPLOY: Place = { label: "Deploy", icon: "upload", path: "/deploy", key: "d" };
