// Explanations of connections that a network policy denied.
import type { Denial, Explanation, Traffic, TrafficNode } from "../protocol.ts";
import { type Labels, type NetworkPolicy, type Peer, type PolicyRule, type Selector, selectorText } from "./kube.ts";

/** The recent denials between two ends, by the policies of one of them. */
export interface Denied {
  key: string;
  source: TrafficNode;
  destination: TrafficNode;
  direction: Denial["direction"];
  policies: string[];
  /** One for each port. */
  denials: Denial[];
}

const NAMESPACE_LABEL = "kubernetes.io/metadata.name";
const DEFAULT_DENY_LABEL = "dhow.dev/default-deny";
/** The age up to which the current policies are taken to be those that denied a connection. */
const CURRENT_MS = 5000;
const PORTS_NAMED = 3;
const LIST = new Intl.ListFormat("en-GB");

export function peerName({ kind, name }: TrafficNode): string {
  if (kind === "outside") return "Outside the cluster";
  if (kind === "node") return "Nodes";
  if (kind === "other" && name === "other-namespace") return "Other namespaces";
  return kind === "other" ? "Other callers" : name;
}

/** Lists the connections that were denied within the traffic window. */
export function recentDenials(traffic: Traffic | undefined): Denied[] {
  const nodes = new Map(traffic?.nodes.map((node) => [node.id, node]));
  return (traffic?.edges ?? []).flatMap((edge) =>
    (["egress", "ingress"] as const).flatMap((direction) => {
      const [source, destination] = [nodes.get(edge.source), nodes.get(edge.destination)];
      const denials = edge.denied.filter((denial) => denial.direction === direction && denial.recent > 0);
      if (!source || !destination || !denials[0]) return [];
      const key = [source.id, destination.id, direction].join();
      return { key, source, destination, direction, policies: denials[0].policies, denials };
    }),
  );
}

/** Names the ports of denials, or counts them if there are more than `most`. */
export function portsText(denials: Denial[], most: number = PORTS_NAMED): string {
  if (denials.some(({ port }) => port === undefined)) return "many ports";
  const ports = [...new Set(denials.map(({ port, protocol }) => (protocol === "UDP" ? `${port}/UDP` : `${port}`)))];
  if (ports.length > most) return `${ports.length} ports`;
  return `${ports.length > 1 ? "ports" : "port"} ${LIST.format(ports)}`;
}

/** Returns the end whose policies denied the connection. */
export function guarded({ source, destination, direction }: Denied): TrafficNode {
  return direction === "ingress" ? destination : source;
}

/** `policies` and `namespaceLabels` are those of the guarded end's namespace, or empty if the user may not read them. */
export function denialProblem(denied: Denied, policies: NetworkPolicy[], namespaceLabels: Labels = {}): Explanation {
  const { source, destination, direction, denials } = denied;
  const end = guarded(denied);
  const label = (node: TrafficNode): string => (node.kind === "workload" ? `\`${node.name}\`` : peerName(node).toLowerCase());
  const names = LIST.format(denied.policies.map((name) => `\`${name}\``));
  const applying = policies.filter(({ metadata }) => denied.policies.includes(metadata.name));
  const allowed = applying.flatMap(({ spec }) => (spec[direction] ?? []).map((rule) => describeRule(rule, direction)));
  const rules =
    applying.length === 0 ? "" : allowed.length > 0 ? ` Allowed now: ${allowed.join("; ")}.` : ` No ${direction} is allowed now.`;
  // Any value of the label but the opposite direction closes this one.
  const closed = ![undefined, direction === "ingress" ? "egress" : "ingress"].includes(namespaceLabels[DEFAULT_DENY_LABEL]);
  const restrict = denied.policies.length > 1 ? `NetworkPolicies ${names} restrict` : `NetworkPolicy ${names} restricts`;
  const guard = names
    ? `${restrict} the ${direction} of ${label(end)}`
    : closed
      ? `Namespace \`${end.namespace}\` denies ${direction} by default`
      : `The ${direction} of ${label(end)} was restricted`;
  const current = (names || closed) && denials.every(({ lastMs = Infinity }) => lastMs <= CURRENT_MS);
  const outcome = current ? ", and no rule matched this connection." : ". The policies may have changed since the denial.";
  const peer = direction === "ingress" ? `from ${label(source)}` : `to ${label(destination)}`;
  const ports = portsText(denials);
  return {
    severity: "error",
    title: `Connection to ${destination.kind === "workload" ? destination.name : peerName(destination).toLowerCase()} on ${ports} was denied`,
    cause: guard + outcome + rules,
    next: `If the connection is intended${current ? "" : " and still fails"}, add an ${direction} rule ${peer} on ${ports}.`,
  };
}

/** Returns the ports that a drafted rule allows: none if the nodes have not told them all apart. */
export function draftPorts({ denials }: Denied): Pick<Denial, "port" | "protocol">[] {
  return denials.some(({ port }) => port === undefined) ? [] : denials.map(({ port, protocol }) => ({ port, protocol }));
}

function describeRule(rule: PolicyRule, direction: Denial["direction"]): string {
  const peers = (direction === "ingress" ? rule.from : rule.to)?.map(describePeer).join(" or ") || "anywhere";
  const ports = describePorts(rule);
  return `${direction === "ingress" ? "from" : "to"} ${peers}${ports ? ` on port ${ports}` : ""}`;
}

export function describePorts({ ports = [] }: PolicyRule): string {
  return ports
    .map(
      ({ port, endPort, protocol = "TCP" }) =>
        `${port ?? "any"}${endPort ? `-${endPort}` : ""}${protocol === "TCP" ? "" : `/${protocol}`}`,
    )
    .join(", ");
}

export function describePeer({ podSelector, namespaceSelector, ipBlock }: Peer): string {
  if (ipBlock) return `\`${ipBlock.cidr}\`${ipBlock.except?.length ? ` except \`${ipBlock.except.join(", ")}\`` : ""}`;
  const [pods, namespaces] = [selectorText(podSelector), selectorText(namespaceSelector)];
  const place = namespaces ? ` in namespaces with \`${namespaces}\`` : namespaceSelector ? " in any namespace" : "";
  return pods ? `Pods with \`${pods}\`${place}` : `all Pods${place || " in the namespace"}`;
}

/** Returns a policy that allows exactly the denied connections between two workloads. Needs some `draftPorts`. */
export function allowingPolicy(denied: Denied, selectors: { source: Selector; destination: Selector }): object {
  const { source, destination, direction } = denied;
  const ports = draftPorts(denied);
  const suffix = ports.map(({ port, protocol }) => (protocol === "UDP" ? `${port}-udp` : port)).join("-");
  const ingress = direction === "ingress";
  const other = ingress ? source : destination;
  const peer: Peer = { podSelector: ingress ? selectors.source : selectors.destination };
  if (source.namespace !== destination.namespace)
    peer.namespaceSelector = { matchLabels: { [NAMESPACE_LABEL]: other.namespace ?? "" } };
  const from = source.namespace === destination.namespace ? source.name : `${source.namespace}.${source.name}`;
  return {
    apiVersion: "networking.k8s.io/v1",
    kind: "NetworkPolicy",
    metadata: {
      name: `allow-${from}-to-${destination.name}-${suffix}-${direction}`,
      namespace: guarded(denied).namespace,
    },
    spec: {
      podSelector: ingress ? selectors.destination : selectors.source,
      policyTypes: [ingress ? "Ingress" : "Egress"],
      [direction]: [{ [ingress ? "from" : "to"]: [peer], ports }],
    },
  };
}
