// The rules of Ingresses, network policies, roles and bindings, as tables.
import { describePeer, describePorts } from "./denial.ts";
import { GATEWAY_GROUP, gatewaySheets, routeSheets } from "./gateway.ts";
import { type Ingress, type IngressBackend, type KubeObject, type NetworkPolicy, type Selector, selectorText } from "./kube.ts";
import { isKind, type Resource } from "./resources.ts";
import { type Entry, hasContent, type Sheet } from "./sheet.ts";

const RBAC_GROUP = "rbac.authorization.k8s.io";

interface Role extends KubeObject {
  rules?: Partial<Record<"apiGroups" | "resources" | "resourceNames" | "nonResourceURLs" | "verbs", string[]>>[] | null;
  aggregationRule?: { clusterRoleSelectors?: Selector[] };
}

interface Binding extends KubeObject {
  roleRef: { kind: string; name: string };
  subjects?: { kind: string; name: string; namespace?: string }[];
}

/** Returns nothing for a kind without rules. */
export function ruleSheets(resource: Resource, object: KubeObject): Sheet[] {
  const { group, kind } = resource;
  if (isKind(resource, "Ingress")) return ingressSheets(object as Ingress).filter(hasContent);
  if (isKind(resource, "NetworkPolicy")) return policySheets(object as NetworkPolicy);
  if (group === RBAC_GROUP) return [kind.endsWith("Binding") ? bindingSheet(object as Binding) : roleSheet(object)];
  if (group === GATEWAY_GROUP && kind === "Gateway") return gatewaySheets(object).filter(hasContent);
  return group === GATEWAY_GROUP && kind.endsWith("Route") ? routeSheets(object).filter(hasContent) : [];
}

function ingressSheets({ metadata: { namespace }, spec: { rules = [], tls = [], defaultBackend } }: Ingress): Sheet[] {
  const target = ({ service, resource }: IngressBackend): Entry =>
    service
      ? { kind: "Service", namespace, name: service.name, detail: `port ${service.port?.number ?? service.port?.name}` }
      : `${resource?.kind} ${resource?.name}`;
  const rows = rules.flatMap(
    ({ host = "Any host", http }) =>
      http?.paths.map(({ path = "/", pathType, backend }) => [host, `${path} (${pathType})`, target(backend)]) ?? [
        [host, "Any path", "The default backend"],
      ],
  );
  if (defaultBackend) rows.push(["Default backend", "Any other path", target(defaultBackend)]);
  const certificates = tls.map(({ hosts = ["Any host"], secretName: name }) => [
    hosts,
    name ? { kind: "Secret", namespace, name } : "The default certificate",
  ]);
  return [
    { title: "Rules", columns: ["Host", "Path", "Backend"], rows },
    { title: "TLS", columns: ["Hosts", "Certificate"], rows: certificates },
  ];
}

function policySheets({ spec }: NetworkPolicy): Sheet[] {
  const pods = describePeer({ podSelector: spec.podSelector });
  const sheet = (type: string, column: string, subject: string, rules: NetworkPolicy["spec"]["ingress"] = []): Sheet => {
    const base = { title: `${type} rules`, columns: [column, "Ports"] };
    // The rules of a type that the policy does not list have no effect.
    if (!spec.policyTypes?.includes(type)) return { ...base, rows: [], note: `This policy does not restrict ${subject}.` };
    const rows = rules.map((rule) => {
      const peers = (rule.from ?? rule.to ?? []).map((peer) => ({ prose: describePeer(peer) }));
      return [peers.length > 0 ? peers : "Anywhere", describePorts(rule) || "All ports"];
    });
    return {
      ...base,
      rows,
      note: `This policy allows ${rows.length > 0 ? "only these" : "no"} ${subject}. Other policies can allow more.`,
    };
  };
  return [
    sheet("Ingress", "From", `connections to ${pods}`, spec.ingress),
    sheet("Egress", "To", `connections from ${pods}`, spec.egress),
  ];
}

function roleSheet({ rules, aggregationRule }: Role): Sheet {
  const rows = (rules ?? []).map(({ apiGroups = [], resources = [], resourceNames = [], nonResourceURLs = [], verbs = [] }) => [
    apiGroups.map((group) => group || "core").join(", "),
    [
      [...resources, ...nonResourceURLs].join(", "),
      resourceNames.length > 0 ? `Only those named ${resourceNames.join(", ")}` : "",
    ],
    verbs.join(", "),
  ]);
  const sources = aggregationRule?.clusterRoleSelectors?.map((selector) => `\`${selectorText(selector)}\``).join(" or ");
  const note = sources
    ? `The rules come from the ClusterRoles with ${sources}.`
    : rows.length > 0
      ? undefined
      : "The role allows nothing.";
  return { title: "Rules", columns: ["API groups", "Resources or URLs", "Verbs"], rows, note };
}

function bindingSheet({ metadata, roleRef, subjects = [] }: Binding): Sheet {
  const role = { apiVersion: `${RBAC_GROUP}/v1`, kind: roleRef.kind, name: roleRef.name, namespace: metadata.namespace };
  const rows = subjects.map(({ kind, name, namespace = metadata.namespace }) => [
    { kind, name, namespace, detail: kind === "ServiceAccount" ? `in ${namespace}` : undefined },
    role,
  ]);
  return {
    title: "Subjects",
    columns: ["Subject", "Role"],
    rows,
    note: rows.length > 0 ? undefined : "The binding has no subjects.",
  };
}
