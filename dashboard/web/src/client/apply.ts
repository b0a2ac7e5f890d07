// Dry runs and writes of the objects that the user has edited or pasted.

import { imagePatch, type Slot } from "../core/build.ts";
import { type DiffLine, diff } from "../core/diff.ts";
import type { KubeObject, Workload } from "../core/kube.ts";
import { conceal, conflicts, editPatch, intent, mergePatch, sameObject } from "../core/manifest.ts";
import { apiPath, findKind, KINDS, type Query, type Resource, withQuery } from "../core/resources.ts";
import { ApiError, asError, kube, MERGE_PATCH, type Options } from "./api.ts";
import { discover } from "./cluster.ts";

const WRITE = { fieldManager: "dhow-ui", fieldValidation: "Strict" };
const FORCE = { force: "true" };
/** The attempts to write an object while controllers keep updating its status. */
const SAVE_ATTEMPTS = 4;
/** The attempts, a quarter of a second apart, to find a kind that an earlier document of the manifest defines. */
const DISCOVERY_ATTEMPTS = 12;

export function loadYaml(): Promise<typeof import("../vendor/yaml.ts")> {
  return import("../vendor/yaml.ts");
}

/** The outcome of a dry run. */
export interface Change {
  object: KubeObject;
  action: "create" | "update" | "unchanged" | "invalid";
  lines: DiffLine[];
  warnings: string[];
  error?: string;
  commit(): Promise<unknown>;
}

async function dryRun(
  path: string,
  options: Options,
  current?: KubeObject,
): Promise<Pick<Change, "action" | "lines" | "warnings">> {
  const warnings: string[] = [];
  const result = await kube<KubeObject>(withQuery(path, { ...WRITE, dryRun: "All" }), {
    ...options,
    onWarning: (text) => warnings.push(text),
  });
  const { print } = await loadYaml();
  const lines = diff(current ? print(conceal(intent(current))) : "", print(conceal(intent(result), current)));
  return { action: !current ? "create" : lines.length > 0 ? "update" : "unchanged", lines, warnings };
}

function find(path: string): Promise<KubeObject | undefined> {
  return kube<KubeObject>(path).catch((error) => {
    if (error instanceof ApiError && error.code === 404) return undefined;
    throw error;
  });
}

/** Writes `options.body`, unless anything but the object's status differs from `reviewed`, which is absent for a new one. */
async function write(
  path: string,
  query: Query,
  options: Options & { body: Partial<KubeObject> },
  reviewed: KubeObject | undefined,
): Promise<unknown> {
  for (let attempt = 1; ; attempt++) {
    const current = await find(path);
    const changed = current && reviewed && mergePatch(intent(reviewed), intent(current)) !== undefined;
    if (changed || current?.metadata.uid !== reviewed?.metadata.uid) {
      const event = !reviewed ? "been created" : !current ? "been deleted" : "changed";
      throw new Error(`The object has ${event} since this review. Cancel, and review your changes again.`);
    }
    const body = atVersion(options.body, current?.metadata.resourceVersion);
    try {
      return await kube(withQuery(path, { ...query, ...WRITE }), { ...options, body });
    } catch (error) {
      if (asError(error).code !== 409 || attempt === SAVE_ATTEMPTS) throw error;
    }
  }
}

function atVersion(body: Partial<KubeObject>, resourceVersion: string | undefined): object {
  return { ...body, metadata: { ...body.metadata, resourceVersion } };
}

/** Tries the differences between `base` and `edited` as a merge patch, unless that would revert a newer change. */
export async function reviewEdit(path: string, base: KubeObject, edited: KubeObject): Promise<Change> {
  const patch = editPatch(base, edited);
  const reviewed = await kube<KubeObject>(path);
  const fields = conflicts(patch, intent(base), intent(reviewed)).map((field) => `\`${field}\``);
  if (fields.length > 0) {
    throw new Error(
      `Saving would overwrite a change to ${fields.join(", ")} that was made after you began to edit. Copy your changes, discard them, and edit again.`,
    );
  }
  const result = await dryRun(path, { ...MERGE_PATCH, body: atVersion(patch, undefined) }, reviewed);
  return { object: reviewed, ...result, commit: () => write(path, {}, { ...MERGE_PATCH, body: patch }, reviewed) };
}

/** Tries a patch of one container's image. An apply would also remove the fields that an earlier one has set. */
export async function reviewImage(namespace: string, slot: Slot, image: string): Promise<Change> {
  const path = apiPath(KINDS[slot.kind], namespace, slot.workload);
  const reviewed = await kube<Workload>(path);
  const options = { method: "PATCH", type: "application/strategic-merge-patch+json", body: imagePatch(reviewed, slot, image) };
  return { object: reviewed, ...(await dryRun(path, options, reviewed)), commit: () => write(path, {}, options, reviewed) };
}

/** Refuses the changes to objects that exist. */
export function createOnly(change: Change): Change {
  const error =
    "This object exists, and a dropped program changes only images. Choose its container as the target, or use another name.";
  return change.action === "update" ? { ...change, action: "invalid", lines: [], error } : change;
}

/** Tries a server-side apply of each object. Those without a namespace go to `namespace`. */
export async function reviewManifest(objects: KubeObject[], namespace: string): Promise<Change[]> {
  const resources = await discover();
  const changes: Change[] = [];
  for (const object of objects) changes.push(await reviewObject(object, namespace, resources, changes));
  return changes;
}

async function reviewObject(given: KubeObject, fallback: string, resources: Resource[], earlier: Change[]): Promise<Change> {
  const resource = findKind(resources, given.apiVersion, given.kind);
  const namespace = resource?.namespaced === false ? undefined : (given.metadata.namespace ?? fallback);
  const object = { ...given, metadata: { ...given.metadata, namespace } };
  const options = { method: "PATCH", type: "application/apply-patch+yaml", body: given };
  const path = (kind: Resource): string => apiPath(kind, namespace, object.metadata.name);
  let current: KubeObject | undefined;
  const commit = async (): Promise<unknown> => write(path(resource ?? (await awaitKind(object))), FORCE, options, current);
  const needed = earlier.find(({ action, object: other }) => {
    const defines =
      other.kind === "CustomResourceDefinition" &&
      !resource &&
      other.metadata.name.endsWith(`.${object.apiVersion?.split("/")[0]}`);
    return action === "create" && (defines || (other.kind === "Namespace" && other.metadata.name === namespace));
  })?.object;
  try {
    if (earlier.some((other) => sameObject(other.object, object))) {
      throw new Error("The manifest lists this object twice. Remove one of the two documents.");
    }
    if (needed) {
      const lines = diff("", (await loadYaml()).print(conceal(given)));
      return {
        object,
        action: "create",
        lines,
        warnings: [`Not checked yet, because ${needed.kind} \`${needed.metadata.name}\` is created first.`],
        commit,
      };
    }
    if (!resource) throw unknownKind(object);
    current = await find(path(resource));
    return { object, ...(await dryRun(withQuery(path(resource), FORCE), options, current)), commit };
  } catch (error) {
    return { object, action: "invalid", lines: [], warnings: [], error: asError(error).message, commit };
  }
}

async function awaitKind(object: KubeObject): Promise<Resource> {
  for (let attempt = 0; attempt < DISCOVERY_ATTEMPTS; attempt++) {
    const resource = findKind(await discover(), object.apiVersion, object.kind);
    if (resource) return resource;
    await new Promise((resolve) => setTimeout(resolve, 250));
  }
  throw unknownKind(object);
}

function unknownKind({ kind, apiVersion }: KubeObject): Error {
  return new Error(
    `The cluster has no kind \`${kind}\` in \`${apiVersion}\`. Check the spelling, or apply its CustomResourceDefinition first.`,
  );
}
