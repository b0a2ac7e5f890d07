// Facts that all pages share: the caller's rights, the served kinds and the selected namespace.
import { createContext } from "preact";
import { useContext, useMemo } from "preact/hooks";
import { Findings } from "../core/findings.ts";
import { type DiscoveryList, discovered, type Resource, withQuery } from "../core/resources.ts";
import { type Info, type Report, ROUTES, type Traffic } from "../protocol.ts";
import { kube, request } from "./api.ts";
import { type Loaded, useLoad } from "./load.ts";

/** The time for which the answer to an access review is reused. */
const ACCESS_MS = 30_000;

export interface Cluster {
  info: Info;
  /** The selected namespace, or empty for all. */
  namespace: string;
  /** False if the caller may not list Pods in all namespaces. */
  clusterWide: boolean;
  resources: Resource[];
}

export const ClusterContext = createContext<Cluster | undefined>(undefined);

export function useCluster(): Cluster {
  const cluster = useContext(ClusterContext);
  if (!cluster) throw new Error("pages are rendered inside the cluster context");
  return cluster;
}

export async function discover(): Promise<Resource[]> {
  const accept = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
  const lists = await Promise.all(["/api", "/apis"].map((path) => kube<DiscoveryList>(path, { accept })));
  return lists.flatMap(discovered);
}

export interface Target {
  namespace?: string;
  name?: string;
  subresource?: string;
}

const reviews = new Map<string, Promise<boolean>>();

/** Asks the API whether the caller may do something. */
export function can(verb: string, resource: Resource, { namespace, name, subresource }: Target = {}): Promise<boolean> {
  const resourceAttributes = {
    verb,
    group: resource.group,
    resource: resource.plural,
    subresource,
    name,
    namespace: resource.namespaced ? namespace : undefined,
  };
  const key = JSON.stringify(resourceAttributes);
  const known = reviews.get(key);
  if (known) return known;
  const body = { apiVersion: "authorization.k8s.io/v1", kind: "SelfSubjectAccessReview", spec: { resourceAttributes } };
  const path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
  const review = kube<{ status: { allowed: boolean } }>(path, { body }).then(({ status }) => status.allowed);
  reviews.set(key, review);
  review.then(
    () => setTimeout(() => reviews.delete(key), ACCESS_MS),
    () => reviews.delete(key),
  );
  return review;
}

/** Returns whether the caller may do something, or `undefined` until that is known. `--read-only` denies all writes. */
export function useCan(
  verb: string,
  resource: Resource | undefined,
  { namespace, name, subresource }: Target = {},
): boolean | undefined {
  const refused = useCluster().info.readOnly && !["get", "list", "watch"].includes(verb);
  const key = refused || !resource ? undefined : [verb, resource.group, resource.plural, namespace, name, subresource].join("/");
  const { value } = useLoad(key, async () => !!resource && can(verb, resource, { namespace, name, subresource }), ACCESS_MS * 2);
  return refused ? false : value;
}

/** Polls a route of `dhow ui`. An absent path polls nothing. */
export function usePoll<T>(path: string | undefined, everyMs: number): Loaded<T> {
  return useLoad(path, () => request<T>(path ?? ""), everyMs);
}

export function useTraffic(namespace: string): Loaded<Traffic> {
  return usePoll(withQuery(ROUTES.traffic, { namespace }), 2000);
}

/** Polls the diagnosis of a namespace, or of the cluster if it is empty. An absent namespace polls nothing. */
export function useReport(namespace: string | undefined): Loaded<Report> {
  return usePoll(namespace === undefined ? undefined : withQuery(ROUTES.diagnosis, { namespace }), 2000);
}

/** Polls the diagnosis of the objects in a namespace, or of all if it is empty. The Overview's report is reused if it covers them. */
export function useFindings(namespace = ""): Loaded<Report> & { findings: Findings } {
  const { namespace: selected, clusterWide } = useCluster();
  const { value, error } = useReport(selected && (namespace || (clusterWide ? "" : selected)));
  return useMemo(() => ({ value, error, findings: new Findings({ value, error }) }), [value, error]);
}
