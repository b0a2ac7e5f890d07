// The diagnosis, indexed by object. It alone decides whether something is healthy.
import type { Problem, Report } from "../protocol.ts";
import { visible } from "./format.ts";
import { condition, type Node } from "./kube.ts";
import type { Health } from "./tone.ts";

export const SEVERITY_TONES = { error: "bad", warning: "warn", note: "busy" } as const;
export const NOT_CHECKED: Health = { tone: "idle", label: "Not checked" };

interface Named {
  kind: string;
  namespace?: string;
  name: string;
}

export class Findings {
  /** True if the report is current and has no gaps, so that the absence of a problem means health. */
  readonly complete: boolean;
  /** Errors, then warnings, then notes. */
  private readonly all: Problem[];
  /** Positions in `all`. */
  private readonly byObject = new Map<string, number[]>();

  /** `error` is set if the last request failed. `value` is then an earlier report, if any. */
  constructor({ value, error }: { value?: Report; error?: unknown } = {}) {
    this.complete = !!value && !error && value.verdict !== "incomplete" && value.unchecked.length === 0;
    this.all = [...(value?.problems ?? []), ...(value?.notes ?? [])];
    this.all.forEach(({ object, affects, pods }, index) => {
      for (const named of [object, ...affects, ...pods.map((name) => ({ kind: "Pod", namespace: object.namespace, name }))]) {
        this.byObject.set(keyOf(named), [...(this.byObject.get(keyOf(named)) ?? []), index]);
      }
    });
  }

  /** Returns the problems and notes that name an object or one of its Pods, most severe first. */
  of(object: Named, pods: { name: string }[] = []): Problem[] {
    if (this.all.length === 0) return [];
    const keys = [keyOf(object), ...pods.map(({ name }) => keyOf({ kind: "Pod", namespace: object.namespace, name }))];
    const positions = new Set(keys.flatMap((key) => this.byObject.get(key) ?? []));
    return [...positions].sort((a, b) => a - b).flatMap((index) => this.all[index] ?? []);
  }

  ofSite(name: string): Problem[] {
    return this.all.filter(({ sites }) => sites?.includes(name));
  }
}

function keyOf({ kind, namespace = "", name }: Named): string {
  return `${kind}/${namespace}/${name}`;
}

/** Returns the title and the tone of the first problem. */
export function headline([first]: Problem[]): Health | undefined {
  return first && { tone: SEVERITY_TONES[first.severity], label: visible(first.title).replaceAll("`", "") };
}

export function siteStatus(name: string, findings: Findings): Health {
  const found = findings.ofSite(name);
  const first = headline(found);
  if (!first) return findings.complete ? { tone: "ok", label: "Healthy" } : NOT_CHECKED;
  const more = found.slice(1).filter(({ severity }) => severity !== "note").length;
  return more > 0 ? { ...first, label: `${first.label}, and ${more} more` } : first;
}

export function nodeStatus(node: Node, findings: Findings): Health {
  const found = headline(findings.of({ kind: "Node", name: node.metadata.name }));
  if (found) return found;
  if (condition(node, "Ready")?.status !== "True") return { tone: "idle", label: "NotReady" };
  if (node.spec?.unschedulable) return { tone: "idle", label: "Cordoned" };
  return { tone: findings.complete ? "ok" : "idle", label: "Ready" };
}
