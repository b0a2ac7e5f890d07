// Live collections. Components that watch the same path share one stream.
import { useLayoutEffect, useMemo } from "preact/hooks";
import type { Findings } from "../core/findings.ts";
import type { KubeObject, Workload } from "../core/kube.ts";
import {
  apiPath,
  KINDS,
  nameSelector,
  type Query,
  type Resource,
  WORKLOAD_KINDS,
  type WorkloadKind,
  withQuery,
} from "../core/resources.ts";
import { type Branch, buildTree } from "../core/tree.ts";
import type { Changes, Column, PodRow, TableRow, WatchRequest } from "../protocol.ts";
import { ApiError, kube } from "./api.ts";
import { Cell, useCell } from "./cell.ts";
import { useLoad } from "./load.ts";
import { subscribe } from "./streams.ts";

/** The time that an unused watch of a whole collection stays open, so that moving between pages does not list it again. */
const LINGER_MS = 20_000;
const IDLE_WATCHES_MAX = 16;
/** The codes with which a reachable API refuses a watch. */
const REFUSALS = [401, 403, 404];

export interface Collection<T> {
  items: T[];
  /** True once the initial list is complete. */
  synced: boolean;
  error?: ApiError;
  columns?: Column[];
}

type Item = { uid: string } | { metadata: { uid: string } };

const EMPTY = new Cell<Collection<Item>>({ items: [], synced: false });
const watches = new Map<string, Watch>();
const idle = new Set<Watch>();

class Watch extends Cell<Collection<Item>> {
  private users = 0;
  private timer = 0;
  private items = new Map<string, Item>();
  private stop?: () => void;
  private readonly request: Omit<WatchRequest, "id">;

  constructor(request: Omit<WatchRequest, "id">) {
    super(EMPTY.value);
    this.request = request;
  }

  /** Keeps the stream open until the returned function is called. */
  hold(): () => void {
    this.users++;
    clearTimeout(this.timer);
    idle.delete(this);
    this.stop ??= subscribe({
      request: this.request,
      receive: (message) => {
        if (message.type === "changes") this.apply(message as Changes<Item>);
        // During an outage the last known state stays on the page, below the banner.
        else if (
          message.type === "error" &&
          !(message.retrying && this.value.synced && !REFUSALS.includes(message.status.code))
        ) {
          this.set({ items: [], synced: false, error: new ApiError(message.status) });
        }
      },
    });
    return () => {
      if (--this.users > 0) return;
      idle.add(this);
      this.timer = setTimeout(() => this.close(), this.value.error || this.request.path.includes("?") ? 0 : LINGER_MS);
      if (idle.size > IDLE_WATCHES_MAX) [...idle][0]?.close();
    };
  }

  private close(): void {
    clearTimeout(this.timer);
    idle.delete(this);
    this.stop?.();
    this.stop = undefined;
    watches.delete(this.request.view + this.request.path);
  }

  private apply({ reset, synced, put, remove, columns }: Changes<Item>): void {
    if (reset) this.items = new Map();
    const received = Date.now();
    if (this.request.view === "table") for (const row of put as TableRow[]) row.received = received;
    for (const item of put) this.items.set("metadata" in item ? item.metadata.uid : item.uid, item);
    for (const uid of remove) this.items.delete(uid);
    // A repeated list replaces the old one only when it is complete.
    if (synced || !this.value.synced)
      this.set({ items: [...this.items.values()], synced, columns: columns ?? this.value.columns });
  }
}

function useWatch<T>(view: WatchRequest["view"], path: string | undefined): Collection<T> {
  const watch = useMemo(() => {
    if (!path) return undefined;
    const shared = watches.get(view + path) ?? new Watch({ op: "watch", view, path });
    watches.set(view + path, shared);
    return shared;
  }, [view, path]);
  useLayoutEffect(() => watch?.hold(), [watch]);
  return useCell(watch ?? EMPTY) as Collection<T>;
}

/** Watches whole objects. An absent resource watches nothing. */
export function useObjects<T extends KubeObject>(
  resource: Resource | undefined,
  namespace?: string,
  query: Query = {},
): Collection<T> {
  return useWatch("objects", resource && withQuery(apiPath(resource, namespace), query));
}

export function useTable(resource: Resource, namespace?: string, query: Query = {}): Collection<TableRow> {
  return useWatch("table", withQuery(apiPath(resource, namespace), query));
}

export function usePods(namespace: string | undefined, query: Query = {}, enabled = true): Collection<PodRow> {
  return useWatch("pods", enabled ? withQuery(apiPath(KINDS.Pod, namespace), query) : undefined);
}

export interface Single<T> {
  object?: T;
  synced: boolean;
  error?: ApiError;
}

/** Watches one object. For a user who may get it but not watch it, polls instead. */
export function useObject<T extends KubeObject>(resource: Resource, namespace?: string, name?: string): Single<T> {
  const fieldSelector = name && nameSelector(name);
  const { items, synced, error } = useObjects<T>(name ? resource : undefined, namespace, { fieldSelector });
  const path = apiPath(resource, namespace, name);
  const polled = useLoad(error?.code === 403 ? path : undefined, () => kube<T>(path), 3000);
  if (error?.code === 403) return { object: polled.value, synced: !!polled.value, error: polled.error };
  return { object: items[0], synced, error };
}

export interface Tree {
  roots: Branch[];
  pods: Collection<PodRow>;
  /** True once the workloads are listed. Their Pods may still be loading. */
  synced: boolean;
  /** Set if none of the kinds can be listed. */
  error?: ApiError;
}

/** Watches all kinds of workloads in a namespace, or in all. */
export function useWorkloads(namespace: string): { lists: [WorkloadKind, Workload[]][]; synced: boolean; error?: ApiError } {
  const all = WORKLOAD_KINDS.map((kind) => useObjects<Workload>(KINDS[kind], namespace));
  return useMemo(
    () => ({
      lists: WORKLOAD_KINDS.map((kind, index) => [kind, all[index]?.items ?? []]),
      synced: all.every((list) => list.synced || list.error),
      error: all.every((list) => list.error) ? all[0]?.error : undefined,
    }),
    all,
  );
}

/** Watches workloads with their Pods. The Pods are requested afterwards, so that they do not delay the first paint. */
export function useTree(namespace: string, findings: Findings, podQuery: Query = {}): Tree {
  const { lists, synced, error } = useWorkloads(namespace);
  const pods = usePods(namespace, podQuery, synced);
  const roots = useMemo(() => (synced ? buildTree(lists, pods.items, findings) : []), [lists, synced, pods, findings]);
  return { roots, pods, synced, error: error && pods.error };
}
