// The routes and messages between the page and `dhow ui`. The server's side is in dashboard/src/.
//
// Every route except the page's own files and `login` needs the session token: in the header TOKEN_HEADER, or for a
// WebSocket in the subprotocols of `subprotocols()`. Every error is a Kubernetes `Status`. Times are milliseconds since
// the epoch.

export const TOKEN_HEADER = "X-Dhow-Token";

/** Returns the subprotocols with which a WebSocket is opened. */
export function subprotocols(session: string): string[] {
  return ["dhow.v1", `dhow.token.${session}`];
}

export const ROUTES = {
  /** POST `Login`, answered with `LoggedIn`. A link ends in `#token=TOKEN` and works once. */
  login: "/ui/login",
  /** GET `Info`. Works while the cluster is unreachable. */
  info: "/ui/info",
  /**
   * Prefix of the Kubernetes API, as in `/k8s/api/v1/pods`. Only `Accept` and `Content-Type` are passed on, and `Warning`
   * is passed back. Watches, followed logs, exec and `proxy` are refused.
   */
  api: "/k8s",
  /** WebSocket with JSON text: the page sends `StreamRequest`, and receives arrays of `StreamMessage`. */
  streams: "/ui/streams",
  /**
   * WebSocket, with `?namespace=&pod=&container=&cols=&rows=`: runs `sh` with a terminal. Binary messages are input and
   * output. The last message is text, an `ExecEnd`.
   */
  exec: "/ui/exec",
  /**
   * GET `History`. Without a query: the sum of all Pods that the caller may see. Otherwise `?node=`, `?namespace=`,
   * `?namespace=&workload=` or `?namespace=&pod=`.
   */
  history: "/ui/history",
  /** GET `PodUsage`, optionally `?namespace=`. */
  usage: "/ui/usage",
  /** GET `Report`, optionally `?namespace=`. */
  diagnosis: "/ui/diagnosis",
  /**
   * GET `Fleet`, optionally `?namespace=` for its DaemonSets. POST with `?operation=&name=&revision=` changes a rollout, unless
   * it has another revision by now: a DaemonSet's with `&namespace=`, and otherwise an AgentUpdate.
   */
  fleet: "/ui/fleet",
  /** GET `Traffic`, optionally `?namespace=` for the edges with an end in it. */
  traffic: "/ui/traffic",
  /** GET `Programs`, with `?namespace=&pod=`. */
  programs: "/ui/programs",
  /** GET `Scheduling`, with `?namespace=&pod=`. */
  scheduling: "/ui/scheduling",
  /** POST the bytes of a `.wasm` file, with `?namespace=&name=`. Pushes the image and answers with `Upload`; creates no objects. */
  upload: "/ui/upload",
} as const;

/**
 * An error. Besides the API's own, `dhow ui` has these reasons:
 * - `NoSession` (401): the token is missing, used, or from an earlier `dhow ui`. Its terminal shows a new link.
 * - `ReadOnly` (403): `--read-only` refuses the request. Dry runs are refused too; self-reviews are allowed.
 * - `Unreachable` (502): the cluster does not respond.
 */
export interface Status {
  code: number;
  reason: string;
  message: string;
  details?: { causes?: { field?: string; message?: string }[] };
}

export interface Login {
  token: string;
}

/** The session lasts until `dhow ui` exits. It is kept in `localStorage`, for reloads and further tabs. */
export interface LoggedIn {
  session: string;
}

export interface Info {
  version: string;
  /** The address of the API. */
  server: string;
  /** The kubeconfig's namespace: the place to start for a user who may not list namespaces. */
  namespace: string;
  readOnly: boolean;
}

// Streams

/** `id` is chosen by the page, and is not used again on the same socket. */
export type StreamRequest = WatchRequest | LogsRequest | { op: "stop"; id: number };

export interface WatchRequest {
  op: "watch";
  id: number;
  /** A collection without the `/k8s` prefix, optionally with `labelSelector` and `fieldSelector` in its query. */
  path: string;
  /** The type of the items: `KubeObject`, `TableRow`, or for Pods only `PodRow`. */
  view: "objects" | "table" | "pods";
}

/** Follows the logs of all matching Pods, including those that start or restart later. */
export interface LogsRequest {
  op: "logs";
  id: number;
  namespace: string;
  /** One Pod, or else all that match `selector`. */
  pod?: string;
  selector?: string;
  /** All containers if absent. */
  container?: string;
  /** The number of earlier lines for each container; 200 if absent. */
  tail?: number;
  /** Reads the logs of the previous run instead, without following. */
  previous?: boolean;
}

/** Messages are sent in batches, at most one every 100 ms. */
export type StreamMessage = Changes | Lines | StreamError | Cluster;

/** Apply in this order: `reset`, `put`, `remove`. Items are identified by their UID. */
export interface Changes<Item = unknown> {
  type: "changes";
  id: number;
  /** Replaces all earlier items. Set in the first message, and in the first after an error. */
  reset: boolean;
  /** False while more pages of the initial list follow. */
  synced: boolean;
  /** For the view `table`, with `reset`. */
  columns?: Column[];
  put: Item[];
  remove: string[];
}

export interface Lines {
  type: "lines";
  id: number;
  /** In order for each container; the page merges them by `time`. Empty in the first message if there are none yet. */
  lines: LogLine[];
  /** A remark for the user, such as that only some of the Pods are followed. */
  notice?: string;
}

export interface LogLine {
  pod: string;
  container: string;
  /** RFC 3339 in UTC. */
  time: string;
  /** May contain escape sequences. */
  text: string;
}

/** A watch that has `retrying` continues by itself with a `reset`; logs continue where they were. Others have ended. */
export interface StreamError {
  type: "error";
  id: number;
  status: Status;
  retrying: boolean;
}

/** Sent when the socket opens, and whenever the API becomes reachable or unreachable. */
export interface Cluster {
  type: "cluster";
  reachable: boolean;
  message?: string;
}

export interface Metadata {
  uid: string;
  name: string;
  namespace?: string;
  resourceVersion?: string;
  generation?: number;
  creationTimestamp?: string;
  deletionTimestamp?: string;
  labels?: Record<string, string>;
  annotations?: Record<string, string>;
  ownerReferences?: { apiVersion: string; kind: string; name: string; uid: string; controller?: boolean }[];
}

/**
 * An object without `managedFields`. In a watch, the values of a Secret are empty strings and its last applied
 * configuration is left out: read the Secret through `api` to reveal them.
 */
export interface KubeObject {
  apiVersion: string;
  kind: string;
  metadata: Metadata;
  [field: string]: unknown;
}

export interface Column {
  name: string;
  type: string;
  format?: string;
  description?: string;
  priority?: number;
}

/** A row of the server's table. Its metadata has no annotations. */
export interface TableRow {
  cells: unknown[];
  /** Set by the page. The durations in the cells are as of this time. */
  received: number;
  metadata: Metadata;
}

export type Health = "ok" | "progressing" | "failing" | "done";

export interface PodRow {
  uid: string;
  namespace: string;
  name: string;
  node?: string;
  /** As in `kubectl get pods`: `Running`, `CrashLoopBackOff`, `Terminating`, … */
  status: string;
  health: Health;
  ready: number;
  containers: number;
  restarts: number;
  created: number;
  /** The controller, such as a ReplicaSet. */
  owner?: { kind: string; name: string; uid: string };
  /** The name in `history` and `traffic`: that of the Deployment, of another controller, or of the Pod itself. */
  workload: string;
  /** Set if the Pod is failing: a word such as `Unschedulable`, `CrashLoopBackOff` or `OOMKilled`. */
  reason?: string;
}

export interface ExecEnd {
  exitCode?: number;
  /** Set if the shell could not start, or the connection broke. */
  error?: Status;
}

// Diagnosis

/** The output of `dhow status -o json`. Backticks in its texts mark code. */
export interface Report {
  verdict: "healthy" | "incomplete" | "warning" | "error";
  /** Errors come first. */
  problems: Problem[];
  /** Expected states, with the severity `note`. They do not change the verdict. */
  notes?: Problem[];
  unchecked: { what: string; why: string }[];
  totals: Record<"pods" | "workloads" | "nodes", { ready: number; total: number }>;
  /** Empty in the report of a namespace. */
  capacity: { node: string; requested: Amounts; allocatable: Amounts }[];
}

export type Amounts = Record<"cpuMillis" | "memoryBytes" | "pods", number>;

export interface ObjectReference {
  apiVersion: string;
  kind: string;
  namespace?: string;
  name: string;
}

export interface Explanation {
  severity: "error" | "warning" | "note";
  title: string;
  cause: string;
  next: string;
}

export interface Problem extends Explanation {
  code: string;
  /** The object to repair. */
  object: ObjectReference;
  /** The affected Pods in the object's namespace. The first one stands for all. */
  pods: string[];
  /** Other objects that fail because of it. */
  affects: ObjectReference[];
  evidence: string[];
  /** The time when it began, in RFC 3339. */
  since?: string;
  /** The Sites whose nodes or Pods it concerns. */
  sites?: string[];
  /** The nodes of its Pods, if they belong to a Site. */
  nodes?: string[];
  /** The tab with further evidence. */
  view?: "logs" | "program" | "events" | "yaml" | "scheduling" | "metrics";
  /** The container whose last output explains the problem. */
  output?: { container: string; previous: boolean };
}

// Charts

/** Millicores and bytes in the last sample, by namespace and Pod. */
export type PodUsage = Record<string, Record<string, [number, number]>>;

/** Columns of equal length, oldest first, for up to an hour since `dhow ui` started. `null` is a gap. */
export interface History {
  /** The time between samples, and so between useful polls. */
  stepMs: number;
  times: number[];
  /** Millicores. */
  cpu: (number | null)[];
  /** Bytes. */
  memory: (number | null)[];
  /** HTTP requests, and failed ones, per second. */
  requests: (number | null)[];
  errors: (number | null)[];
  /** Containers with traffic that is missing from these two, because it is not plain HTTP. */
  unmeasured: (number | null)[];
  /** The requests per second whose clients left before the response ended. They are part of `requests`. */
  abandoned: (number | null)[];
  /** Explains missing data, such as a permission that the caller lacks. */
  notice?: string;
}

// Traffic

export interface Traffic {
  /** The time that the rates cover: up to a minute, and 0 until there are two samples. */
  windowMs: number;
  nodes: TrafficNode[];
  edges: TrafficEdge[];
  /** Explains missing data, such as a permission that the caller lacks. */
  notice?: string;
}

export interface TrafficNode {
  id: string;
  /**
   * `ingress` is an Ingress, `route` a Gateway API route. `node` stands for the nodes themselves (port-forwards, local
   * programs), `outside` for addresses outside the cluster, and `other` for callers that are unknown or beyond the limit.
   * `service` is a Service that the proxy could not reach, and `proxy` stands for a missing route or backend.
   */
  kind: "workload" | "service" | "proxy" | "ingress" | "route" | "node" | "outside" | "other";
  namespace?: string;
  name: string;
  /** For `ingress` and `route`. */
  hosts?: string[];
}

export interface TrafficEdge {
  /** Node IDs. */
  source: string;
  destination: string;
  /** Per second. The first three are absent if the node has seen no HTTP on this edge. */
  requests?: number;
  errors?: number;
  /** Requests whose clients left before the response ended. They are not part of `requests`. */
  abandoned?: number;
  connections: number;
  bytes: number;
  /** Milliseconds until the response starts; absent without requests in the window. */
  p50?: number;
  p95?: number;
  p99?: number;
  /** Connections that network policies denied. */
  denied: Denial[];
  /** Set if the proxy failed these requests itself: each status with its reason. */
  proxyErrors?: string[];
}

export interface Denial {
  /** `egress`: by a policy that selects the source. `ingress`: by one that selects the destination. */
  direction: "ingress" | "egress";
  /** Both are absent in the entry that sums up the ports beyond a node's limit. */
  port?: number;
  protocol?: "TCP" | "UDP";
  /** Since the node started, and within the window. */
  total: number;
  recent: number;
  /** The greatest possible age of the last denial; absent if `recent` is 0. */
  lastMs?: number;
  /** The NetworkPolicies that select that end in this direction now. They may have changed since the denial. */
  policies: string[];
}

// Programs

export interface Programs {
  containers: ContainerProgram[];
}

export interface ContainerProgram {
  container: string;
  image: string;
  /** One program, or several for a Spin application. Empty if `error` says why the image cannot be read. */
  programs: Program[];
  error?: string;
  /** `unknown` if the container has not started for another reason. `message` is that of the node. */
  compile: { state: "queued" | "compiling" | "compiled" | "failed" | "unknown"; message?: string };
  /** The last time that the container, or a request to it, failed. `stack` is empty unless it trapped; innermost frame first. */
  lastFailure?: { reason: string; exitCode?: number; time?: string; message: string; stack: string[] };
  /** Says why the last failed request could not be read. */
  faultError?: string;
}

export interface Program {
  kind: "component" | "module";
  size: number;
  entry: "Http" | "Events" | "Command" | null;
  imports: string[];
  /** Imports that no node provides. */
  missing: string[];
  /** Imports that another container of the Pod, or a device, must provide. */
  ofDevices: string[];
  exports: string[];
  producers: string[];
  memoryMin: number;
  hasNames: boolean;
  hasDwarf: boolean;
  image?: { name: string; digest: string };
  routes?: string[];
}

export interface Scheduling {
  /** The Pod's node, if it has one. */
  node?: string;
  /** The scheduler's summary, if no node fits. */
  summary?: string;
  nodes: { name: string; refusals: { rule: string; reason: string }[]; score?: number }[];
  /** Explains why `nodes` is empty: judging them needs the right to list nodes and all Pods. */
  notice?: string;
}

export interface Upload {
  /** `NAME:TAG` or `NAMESPACE/NAME:TAG`, with a tag that depends on the content. */
  image: string;
  program: Program;
  /** For a new application: the Deployment of `dhow run`, and its Service unless that exists. Neither has a namespace. */
  objects: object[];
}

/** The view of `dhow fleet status`. Its times are RFC 3339. */
export interface Fleet {
  rollouts: FleetRollout[];
  sites: FleetSite[];
  unread: { what: string; why: string }[];
}

export type FleetOperation = "pause" | "resume" | "approve" | "undo";

export interface FleetRollout {
  kind: "AgentUpdate" | "DaemonSet";
  namespace?: string;
  name: string;
  /** The agent's version, or the hash of the Pod template. */
  revision: string;
  /** The agent's version, or the images. */
  target: string;
  phase: string;
  message: string;
  nodes: number;
  updated: number;
  offline: number;
  failed: number;
  /** The numbers of nodes that cannot take part, by the reason. */
  skipped: Record<string, number>;
  /** The Sites of each wave so far. */
  waves: string[][];
  /** The reasons, by node. */
  failures: Record<string, string>;
  operations: FleetOperation[];
  undoTo?: string;
  /** True for a change of devices' settings. Its `revision` is `change NUMBER`, and its `target` lists objects. */
  settings?: boolean;
}

export interface FleetSite {
  /** Empty for the nodes without a Site. */
  name: string;
  online: number;
  versions: Record<string, number>;
  /** For each DaemonSet, the number of nodes with each of its versions. */
  applications: Record<string, Record<string, number>>;
  held?: boolean;
  lastContact?: string;
  window?: string;
  rollouts: string[];
  nodes: FleetNode[];
}

export interface FleetNode {
  name: string;
  online: boolean;
  version: string;
  wanted?: string;
  state: "Current" | "Waiting" | "Downloading" | "Staged" | "Trial" | "Retrying" | "Crashed" | "Failed" | "OutOfDate" | "Newer";
  /** Why the agent neither updates nor restarts on request. */
  unable?: string;
  lastContact?: string;
  applications?: { name: string; version: string; digests?: Record<string, string>; healthy: boolean }[];
  failure?: { version: string; reason: string; message: string; log?: string[] };
}
