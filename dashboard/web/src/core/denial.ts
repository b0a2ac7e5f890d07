// Explanations of connections that a network policy denied.
import type { Denial, TrafficNode } from "../protocol.ts";
import { type NetworkPolicy, type Peer, type PolicyRule, type Selector, selectorText } from "./kube.ts";
import type { Problem } from "./problems.ts";

export interface Denied {
  source: TrafficNode;
  destination: TrafficNode;
  denial: Denial;
}

const NAMESPACE_LABEL = "kubernetes.io/metadata.name";

export function peerName({ kind, name }: TrafficNode): string {
  if (kind === "outside") return "Outside the cluster";
  if (kind === "node") return "Nodes";
  return kind === "other" ? "Other callers" : name;
}

/** Returns the end whose policies denied the connection. */
export function guarded({ source, destination, denial }: Denied): TrafficNode {
  return denial.direction === "ingress" ? destination : source;
}

/** `policies` are those of the guarded end's namespace, or empty if the user may not read them. */
export function denialProblem(denied: Denied, policies: NetworkPolicy[]): Problem {
  const { source, destination, denial } = denied;
  const { direction, port } = denial;
  const end = guarded(denied);
  const label = (node: TrafficNode): string => (node.kind === "workload" ? `\`${node.name}\`` : peerName(node).toLowerCase());
  const names = denial.policies.map((name) => `\`${name}\``).join(", ");
  const applying = policies.filter(({ metadata }) => denial.policies.includes(metadata.name));
  const allowed = applying.flatMap(({ spec }) => (spec[direction] ?? []).map((rule) => describeRule(rule, direction)));
  const rules =
    applying.length === 0 ? "" : allowed.length > 0 ? ` Allowed: ${allowed.join("; ")}.` : ` No ${direction} is allowed.`;
  const cause = names
    ? `NetworkPolicy ${names} restricts the ${direction} of ${label(end)}, and no rule matches this connection.${rules}`
    : `Namespace \`${end.namespace}\` denies ${direction} by default, and no NetworkPolicy allows this connection.`;
  const peer = direction === "ingress" ? `from ${label(source)}` : `to ${label(destination)}`;
  return {
    tone: "bad",
    title: `Connection to ${destination.kind === "workload" ? destination.name : peerName(destination).toLowerCase()} on port ${port} denied`,
    cause,
    next: `If the connection is intended, add an ${direction} rule ${peer} on port ${port}.`,
  };
}

function describeRule(rule: PolicyRule, direction: Denial["direction"]): string {
  const peers = (direction === "ingress" ? rule.from : rule.to)?.map(describePeer).join(" or ") || "anywhere";
  const ports = rule.ports?.map(({ port, endPort, protocol = "TCP" }) => {
    return `${port ?? "any"}${endPort ? `-${endPort}` : ""}${protocol === "TCP" ? "" : `/${protocol}`}`;
  });
  return `${direction === "ingress" ? "from" : "to"} ${peers}${ports?.length ? ` on port ${ports.join(", ")}` : ""}`;
}

function describePeer({ podSelector, namespaceSelector, ipBlock }: Peer): string {
  if (ipBlock) return `\`${ipBlock.cidr}\``;
  const [pods, namespaces] = [selectorText(podSelector), selectorText(namespaceSelector)];
  const place = namespaces ? ` in namespaces with \`${namespaces}\`` : namespaceSelector ? " in any namespace" : "";
  return pods ? `Pods with \`${pods}\`${place}` : `all Pods${place || " in the namespace"}`;
}

/** Returns a policy that allows exactly the denied connection between two workloads. */
export function allowingPolicy(denied: Denied, selectors: { source: Selector; destination: Selector }): object {
  const { source, destination, denial } = denied;
  const ingress = denial.direction === "ingress";
  const other = ingress ? source : destination;
  const peer: Peer = { podSelector: ingress ? selectors.source : selectors.destination };
  if (source.namespace !== destination.namespace)
    peer.namespaceSelector = { matchLabels: { [NAMESPACE_LABEL]: other.namespace ?? "" } };
  const from = source.namespace === destination.namespace ? source.name : `${source.namespace}.${source.name}`;
  return {
    apiVersion: "networking.k8s.io/v1",
    kind: "NetworkPolicy",
    metadata: {
      name: `allow-${from}-to-${destination.name}-${denial.port}-${denial.direction}`,
      namespace: guarded(denied).namespace,
    },
    spec: {
      podSelector: ingress ? selectors.destination : selectors.source,
      policyTypes: [ingress ? "Ingress" : "Egress"],
      [denial.direction]: [{ [ingress ? "from" : "to"]: [peer], ports: [{ port: denial.port }] }],
    },
  };
}
