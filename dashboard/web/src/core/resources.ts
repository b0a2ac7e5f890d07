// The kinds that the API serves, and the paths of their objects in the API and in the dashboard.
import type { Metadata } from "./kube.ts";

export interface Resource {
  group: string;
  version: string;
  plural: string;
  kind: string;
  namespaced: boolean;
  verbs?: string[];
  shortNames?: string[];
}

function builtIn(group: string, kind: string, plural = `${kind.toLowerCase()}s`, namespaced = true): Resource {
  return { group, version: "v1", plural, kind, namespaced };
}

/** The kinds that pages use without waiting for discovery. */
export const KINDS = {
  Pod: builtIn("", "Pod"),
  Service: builtIn("", "Service"),
  Event: builtIn("", "Event"),
  ConfigMap: builtIn("", "ConfigMap"),
  Secret: builtIn("", "Secret"),
  PersistentVolumeClaim: builtIn("", "PersistentVolumeClaim"),
  PersistentVolume: builtIn("", "PersistentVolume", "persistentvolumes", false),
  Node: builtIn("", "Node", "nodes", false),
  Namespace: builtIn("", "Namespace", "namespaces", false),
  Deployment: builtIn("apps", "Deployment"),
  StatefulSet: builtIn("apps", "StatefulSet"),
  DaemonSet: builtIn("apps", "DaemonSet"),
  ReplicaSet: builtIn("apps", "ReplicaSet"),
  ControllerRevision: builtIn("apps", "ControllerRevision"),
  Job: builtIn("batch", "Job"),
  CronJob: builtIn("batch", "CronJob"),
  Ingress: builtIn("networking.k8s.io", "Ingress", "ingresses"),
  NetworkPolicy: builtIn("networking.k8s.io", "NetworkPolicy", "networkpolicies"),
} satisfies Record<string, Resource>;

export const WORKLOAD_KINDS = ["Deployment", "StatefulSet", "DaemonSet", "CronJob", "Job", "ReplicaSet"] as const;
export type WorkloadKind = (typeof WORKLOAD_KINDS)[number];

export function isKind(resource: Resource, ...kinds: (keyof typeof KINDS)[]): boolean {
  return kinds.some((kind) => KINDS[kind].plural === resource.plural && KINDS[kind].group === resource.group);
}

export function apiVersionOf({ group, version }: Resource): string {
  return group ? `${group}/${version}` : version;
}

export function findKind(resources: Resource[], apiVersion: string | undefined, kind: string | undefined): Resource | undefined {
  return resources.find((resource) => resource.kind === kind && apiVersionOf(resource) === apiVersion);
}

/** Returns the kind's name in the plural, with its capitals: `NetworkPolicies`. */
export function pluralName({ kind, plural }: Resource): string {
  let shared = 0;
  while (shared < kind.length && kind.charAt(shared).toLowerCase() === plural.charAt(shared)) shared++;
  return kind.slice(0, shared) + plural.slice(shared);
}

export type Query = Record<string, string | undefined>;

export function withQuery(path: string, query: Query): string {
  const parts = Object.entries(query).flatMap(([key, value]) => (value ? `${key}=${encodeURIComponent(value)}` : []));
  return parts.length > 0 ? `${path}${path.includes("?") ? "&" : "?"}${parts.join("&")}` : path;
}

export function apiPath(resource: Resource, namespace?: string, name?: string): string {
  const scope = resource.namespaced && namespace ? `/namespaces/${encodeURIComponent(namespace)}` : "";
  const object = name ? `/${encodeURIComponent(name)}` : "";
  return `/${resource.group ? "apis" : "api"}/${apiVersionOf(resource)}${scope}/${resource.plural}${object}`;
}

export function pagePath(resource: Resource, object?: Pick<Metadata, "name" | "namespace">, tab?: string): string {
  const names = object ? [...(resource.namespaced ? [object.namespace ?? ""] : []), object.name] : [];
  const segments = [resource.group || "core", resource.version, resource.plural, ...names];
  return withQuery(`/r/${segments.map(encodeURIComponent).join("/")}`, { tab });
}

export interface DiscoveryList {
  items?: {
    metadata?: { name?: string };
    versions?: {
      version: string;
      resources?: { resource: string; responseKind?: { kind: string }; scope: string; verbs?: string[]; shortNames?: string[] }[];
    }[];
  }[];
}

/** Flattens aggregated discovery. The preferred version of each kind comes first. */
export function discovered(list: DiscoveryList): Resource[] {
  return (list.items ?? []).flatMap((group) =>
    (group.versions ?? []).flatMap(({ version, resources = [] }) =>
      resources.map(({ resource, responseKind, scope, verbs, shortNames }) => ({
        group: group.metadata?.name ?? "",
        version,
        plural: resource,
        kind: responseKind?.kind ?? resource,
        namespaced: scope === "Namespaced",
        verbs,
        shortNames,
      })),
    ),
  );
}

/** Keeps the preferred version of the kinds that can be watched. */
export function browsable(resources: Resource[]): Resource[] {
  const first = (resource: Resource): Resource | undefined =>
    resources.find(({ group, plural }) => group === resource.group && plural === resource.plural);
  return resources.filter((resource) => resource.verbs?.includes("watch") && first(resource) === resource);
}

/** Returns the field selector for one object. */
export function nameSelector(name: string): string {
  return `metadata.name=${name.replace(/[\\,=]/g, "\\$&")}`;
}
