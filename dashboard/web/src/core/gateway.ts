// The listeners of Gateways and the rules of their routes, as tables.
import { type KubeObject, type Selector, selectorText } from "./kube.ts";
import type { Sheet, Target } from "./sheet.ts";

export const GATEWAY_GROUP = "gateway.networking.k8s.io";

interface Ref {
  kind?: string;
  namespace?: string;
  name: string;
  sectionName?: string;
  port?: number;
  weight?: number;
}

interface Comparison {
  type?: string;
  name?: string;
  value?: string;
}

interface Match {
  path?: Comparison;
  /** A string in an HTTPRoute, and an object in a GRPCRoute. */
  method?: string | { service?: string; method?: string };
  headers?: Comparison[];
  queryParams?: Comparison[];
}

interface RouteSpec {
  parentRefs?: Ref[];
  hostnames?: string[];
  rules?: { matches?: Match[]; filters?: { type: string }[]; backendRefs?: Ref[]; timeouts?: object; retry?: object }[];
}

interface GatewaySpec {
  listeners?: {
    name: string;
    protocol: string;
    port: number;
    hostname?: string;
    tls?: { certificateRefs?: Ref[] };
    allowedRoutes?: { namespaces?: { from?: string; selector?: Selector } };
  }[];
}

export function gatewaySheets({ metadata, spec }: KubeObject): Sheet[] {
  const { listeners = [] }: GatewaySpec = spec ?? {};
  const rows = listeners.map(({ name, protocol, port, hostname = "Any host", tls, allowedRoutes }) => {
    const { from, selector } = allowedRoutes?.namespaces ?? {};
    return [
      `${name}: ${protocol} on port ${port}`,
      hostname,
      from === "Selector"
        ? { prose: `Namespaces with \`${selectorText(selector)}\`` }
        : from === "All"
          ? "All namespaces"
          : "This namespace",
      (tls?.certificateRefs ?? []).map((ref) => target(ref, "Secret", metadata.namespace)),
    ];
  });
  return [{ title: "Listeners", columns: ["Listener", "Host", "Routes from", "Certificates"], rows }];
}

export function routeSheets({ metadata: { namespace }, spec }: KubeObject): Sheet[] {
  const { parentRefs = [], hostnames = ["Any host"], rules = [] }: RouteSpec = spec ?? {};
  const rows = rules.map(({ matches = [], filters = [], backendRefs = [], timeouts, retry }) => [
    matches.length > 0 ? matches.map(describeMatch) : "Everything",
    // The weight of a single backend matters only if it is 0.
    backendRefs.map((ref) =>
      target(backendRefs.length === 1 && ref.weight ? { ...ref, weight: undefined } : ref, "Service", namespace),
    ),
    [
      ...filters.map(({ type, ...settings }) => `${type}: ${describeSettings(Object.values(settings))}`),
      timeouts ? `Timeouts: ${describeSettings(timeouts)}` : "",
      retry ? `Retry: ${describeSettings(retry)}` : "",
    ],
  ]);
  return [
    {
      title: "Parents",
      columns: ["Parent", "Hosts"],
      rows: parentRefs.map((ref) => [target(ref, "Gateway", namespace), hostnames]),
    },
    { title: "Rules", columns: ["Matches", "Backends", "Options"], rows },
  ];
}

function target(ref: Ref, defaultKind: string, home?: string): Target {
  const { kind = defaultKind, namespace = home, name, sectionName, port, weight } = ref;
  const details = [
    namespace !== home && `in ${namespace}`,
    sectionName && `section ${sectionName}`,
    port && `port ${port}`,
    weight !== undefined && `weight ${weight}`,
  ];
  const apiVersion = ["Service", "Secret"].includes(kind) ? "v1" : `${GATEWAY_GROUP}/v1`;
  return { apiVersion, kind, namespace, name, detail: details.filter(Boolean).join(", ") };
}

function describeMatch({ path, method, headers = [], queryParams = [] }: Match): string {
  const test = ({ type, name, value }: Comparison): string =>
    `${name} ${type === "RegularExpression" ? "matches" : "is"} ${value}`;
  const parts = [
    typeof method === "object" ? `${method.service ?? "*"}/${method.method ?? "*"}` : method,
    path && `${path.value} (${path.type})`,
    ...headers.map((header) => `header ${test(header)}`),
    ...queryParams.map((parameter) => `parameter ${test(parameter)}`),
  ];
  return parts.filter(Boolean).join(" and ") || "Everything";
}

function describeSettings(value: unknown): string {
  if (Array.isArray(value)) return value.map(describeSettings).join("; ");
  if (typeof value !== "object" || value === null) return String(value);
  return Object.entries(value)
    .map(([key, item]) => (typeof item === "object" ? `${key} (${describeSettings(item)})` : `${key} ${item}`))
    .join(", ");
}
