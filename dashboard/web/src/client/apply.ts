// Dry runs and writes of the objects that the user has edited or pasted.
import { type DiffLine, diff } from "../core/diff.ts";
import type { KubeObject } from "../core/kube.ts";
import { conceal, intent } from "../core/manifest.ts";
import { apiPath, findKind, type Resource, withQuery } from "../core/resources.ts";
import { ApiError, asError, kube, MERGE_PATCH, type Options } from "./api.ts";
import { discover } from "./cluster.ts";

const WRITE = { fieldManager: "dhow-ui", fieldValidation: "Strict" };
/** The attempts to save an edit while controllers keep updating the object's status. */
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

/** Tries a merge patch. Its commit fails if anything but the object's status has changed since this dry run. */
export async function reviewEdit(path: string, patch: Partial<KubeObject>): Promise<Change> {
  const reviewed = await kube<KubeObject>(path);
  const at = (resourceVersion?: string): Options => ({
    ...MERGE_PATCH,
    body: { ...patch, metadata: { ...patch.metadata, resourceVersion } },
  });
  const commit = async (attempts: number): Promise<unknown> => {
    const current = await kube<KubeObject>(path);
    const { print } = await loadYaml();
    if (print(intent(current)) !== print(intent(reviewed))) {
      throw new Error("The object has changed since this review. Cancel, and review your changes again.");
    }
    return kube(withQuery(path, WRITE), at(current.metadata.resourceVersion)).catch((error) => {
      if (asError(error).code !== 409 || attempts === 1) throw error;
      return commit(attempts - 1);
    });
  };
  return { object: reviewed, ...(await dryRun(path, at(undefined), reviewed)), commit: () => commit(SAVE_ATTEMPTS) };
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
  const path = (kind: Resource): string => withQuery(apiPath(kind, namespace, object.metadata.name), { force: "true" });
  const commit = async (): Promise<unknown> => kube(withQuery(path(resource ?? (await awaitKind(object))), WRITE), options);
  const needed = earlier.find(({ action, object: other }) => {
    const defines =
      other.kind === "CustomResourceDefinition" &&
      !resource &&
      other.metadata.name.endsWith(`.${object.apiVersion?.split("/")[0]}`);
    return action === "create" && (defines || (other.kind === "Namespace" && other.metadata.name === namespace));
  })?.object;
  try {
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
    const current = await kube<KubeObject>(apiPath(resource, namespace, object.metadata.name)).catch((error) => {
      if (error instanceof ApiError && error.code === 404) return undefined;
      throw error;
    });
    return { object, ...(await dryRun(path(resource), options, current)), commit };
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
