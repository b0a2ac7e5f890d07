// Objects as the user edits and reviews them.
import type { KubeObject, Labels, Metadata } from "./kube.ts";

type Tree = Record<string, unknown>;

const LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration";

function isTree(value: unknown): value is Tree {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

function own(tree: Tree, key: string): unknown {
  return Object.hasOwn(tree, key) ? tree[key] : undefined;
}

/** Compares two JSON values, whatever the order of their keys. */
function equal(a: unknown, b: unknown): boolean {
  if (Array.isArray(a) && Array.isArray(b)) return a.length === b.length && a.every((item, index) => equal(item, b[index]));
  if (!isTree(a) || !isTree(b)) return a === b;
  return Object.keys({ ...a, ...b }).every((key) => equal(own(a, key), own(b, key)));
}

/** Returns the JSON merge patch (RFC 7386) that turns `before` into `after`, or `undefined` if they are equal. */
export function mergePatch(before: unknown, after: unknown): unknown {
  if (!isTree(before) || !isTree(after)) return equal(before, after) ? undefined : after;
  const changes = [...new Set([...Object.keys(before), ...Object.keys(after)])]
    .map((key) => [key, Object.hasOwn(after, key) ? mergePatch(own(before, key), after[key]) : null])
    .filter(([, change]) => change !== undefined);
  return changes.length > 0 ? Object.fromEntries(changes) : undefined;
}

/** Returns the merge patch of an edit. It removes annotations one by one, because the editor hides one of them. */
export function editPatch(base: KubeObject, edited: KubeObject): Partial<KubeObject> {
  const [before, after] = [base, edited].map((object) => ({
    ...object,
    metadata: { ...object.metadata, annotations: object.metadata.annotations ?? {} },
  }));
  return mergePatch(before, after) ?? {};
}

/** Lists the fields that a merge patch writes and that differ between `base` and `current`. A list is one field. */
export function conflicts(patch: unknown, base: unknown = {}, current: unknown = {}, path: string[] = []): string[] {
  if (!isTree(patch) || !isTree(base) || !isTree(current)) return equal(base, current) ? [] : [path.join(".")];
  return Object.keys(patch).flatMap((key) => conflicts(patch[key], own(base, key), own(current, key), [...path, key]));
}

/** Returns whether two documents name one object, possibly in different versions of its API. */
export function sameObject(a: KubeObject, b: KubeObject): boolean {
  const key = ({ apiVersion, kind, metadata }: KubeObject): unknown[] => [
    apiVersion?.split("/").at(-2),
    kind,
    metadata.namespace,
    metadata.name,
  ];
  return equal(key(a), key(b));
}

/** Lists the fields with numbers that JavaScript may have rounded. */
function unsafeNumbers(value: unknown, path: string[] = []): string[] {
  if (typeof value === "number") return Math.abs(value) <= Number.MAX_SAFE_INTEGER ? [] : [path.join(".")];
  if (typeof value !== "object" || value === null) return [];
  return Object.entries(value).flatMap(([key, item]) => unsafeNumbers(item, [...path, key]));
}

/** Removes the bookkeeping of `kubectl apply`: the field owners, and the copy of the object in an annotation. */
export function tidy(metadata: Metadata): Metadata {
  const { [LAST_APPLIED]: _applied, ...annotations } = metadata.annotations ?? {};
  return { ...metadata, annotations: Object.keys(annotations).length > 0 ? annotations : undefined, managedFields: undefined };
}

/** Removes the fields that the server maintains, so that a diff shows only the intended change. */
export function intent(object: KubeObject): KubeObject {
  const { status: _status, metadata, ...rest } = object;
  const { resourceVersion: _r, generation: _g, uid: _u, creationTimestamp: _c, ...kept } = tidy(metadata);
  return { ...rest, metadata: kept };
}

export interface DataObject extends KubeObject {
  type?: string;
  data?: Labels;
  binaryData?: Labels;
  stringData?: Labels;
}

/** Replaces the values of a Secret, and marks those that differ from `earlier`. Other kinds are returned unchanged. */
export function conceal(object: DataObject, earlier?: DataObject): DataObject {
  if (object.kind !== "Secret" || object.apiVersion !== "v1") return object;
  const entries = Object.entries(object.data ?? {});
  const data = entries.map(([key, value]) => [key, earlier && earlier.data?.[key] !== value ? "(hidden, changed)" : "(hidden)"]);
  // A manifest may also have the values in `stringData`.
  const stringData = object.stringData && Object.fromEntries(Object.keys(object.stringData).map((key) => [key, "(hidden)"]));
  return { ...object, metadata: tidy(object.metadata), data: object.data && Object.fromEntries(data), stringData };
}

/** Decodes a value of a Secret, or returns `undefined` if it is not text. */
export function decodeText(base64: string): string | undefined {
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(
      Uint8Array.from(atob(base64), (character) => character.charCodeAt(0)),
    );
  } catch {
    return undefined;
  }
}

/** Checks that each document is an object with a kind, a name and exact numbers, and expands lists. */
export function objectsOf(documents: unknown[]): KubeObject[] {
  const all = documents.flatMap((entry): unknown[] =>
    isTree(entry) && entry.kind === "List" && Array.isArray(entry.items) ? entry.items : [entry],
  );
  return all.map((entry, index) => {
    const place = all.length > 1 ? `Document ${index + 1}` : "The document";
    if (!isTree(entry)) throw new Error(`${place} is not a Kubernetes object. It needs apiVersion, kind and metadata.name.`);
    const fields = {
      apiVersion: entry.apiVersion,
      kind: entry.kind,
      "metadata.name": isTree(entry.metadata) && entry.metadata.name,
    };
    const missing = Object.entries(fields).flatMap(([name, value]) => (typeof value === "string" && value ? [] : name));
    if (missing.length > 0) throw new Error(`${place} needs a string in ${missing.join(" and ")}.`);
    const [unsafe] = unsafeNumbers(entry);
    if (unsafe) {
      throw new Error(
        `${place} has a number in \`${unsafe}\` that the browser would change: it is exact only up to ${Number.MAX_SAFE_INTEGER}. Use \`dhow apply -f\` for this object.`,
      );
    }
    return entry as unknown as KubeObject;
  });
}

/** Derives a valid Service name from the name of a file. */
export function nameFromFile(file: string): string {
  const name = file
    .toLowerCase()
    .replace(/\.wasm$/, "")
    .replace(/[^a-z0-9]+/g, "-");
  return (
    name
      .replace(/^[^a-z]+/, "")
      .slice(0, 52)
      .replace(/-$/, "") || "app"
  );
}
