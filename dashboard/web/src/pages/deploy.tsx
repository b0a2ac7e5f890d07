// Deployment of a dropped `.wasm` file or a pasted manifest.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { asError, request } from "../client/api.ts";
import { type Change, createOnly, loadYaml, reviewImage, reviewManifest } from "../client/apply.ts";
import { useCell } from "../client/cell.ts";
import { useCan, useCluster } from "../client/cluster.ts";
import { type Build, deploy, draft } from "../client/draft.ts";
import { navigate } from "../client/router.ts";
import { useWorkloads } from "../client/watch.ts";
import { likelySlots, slotsOf } from "../core/build.ts";
import { bytes, shortImage } from "../core/format.ts";
import { nameFromFile, objectsOf } from "../core/manifest.ts";
import { findKind, KINDS, pagePath, withQuery } from "../core/resources.ts";
import { ROUTES, type Upload } from "../protocol.ts";
import { Button, Empty, Notice, Page, Pending, Prose, Select } from "../ui/basics.tsx";
import { Editor } from "../ui/editor.tsx";
import { Icon } from "../ui/icon.tsx";
import { Review } from "../ui/review.tsx";
import { SheetTable } from "../ui/sheet.tsx";

/** The size of the largest manifest file that is opened in the editor. */
const MANIFEST_BYTES_MAX = 4 * 1024 * 1024;

/** A user who may create none of these is not offered the form. */
const COMMON_KINDS = [KINDS.Deployment, KINDS.Pod, KINDS.Job, KINDS.ConfigMap, KINDS.NetworkPolicy];

const NEW = "A new application";

interface State {
  busy?: string;
  error?: string;
  changes?: Change[];
}

/** Returns the manifest for a file. A program is pushed to the cluster's registry first. */
async function read(file: File, namespace: string): Promise<{ text: string; build?: Build }> {
  if (/\.wasm$/i.test(file.name)) {
    const name = nameFromFile(file.name);
    const upload = await request<Upload>(withQuery(ROUTES.upload, { namespace, name }), {
      body: file,
      type: "application/wasm",
    });
    return { text: upload.objects.map((await loadYaml()).print).join("---\n"), build: { ...upload, namespace, name } };
  }
  if (!/\.(ya?ml|json)$/i.test(file.name)) throw new Error(`\`${file.name}\` is not a .wasm, .yaml or .json file.`);
  if (file.size > MANIFEST_BYTES_MAX)
    throw new Error(`\`${file.name}\` is larger than ${bytes(MANIFEST_BYTES_MAX)}. Use \`dhow apply -f\`.`);
  return { text: await file.text() };
}

export function Deploy(): JSX.Element {
  const { info, namespace: selected, resources } = useCluster();
  const namespace = selected || info.namespace;
  const rights = COMMON_KINDS.map((resource) => useCan("create", resource, { namespace }));
  const locked = info.readOnly || rights.every((allowed) => allowed === false);
  const { text, file, build } = useCell(draft);
  const [{ busy, error, changes }, setState] = useState<State>({});
  const [chosen, setChosen] = useState<string>();
  // A build stays in the namespace that it was pushed for.
  const home = build?.namespace ?? namespace;
  const { lists, synced } = useWorkloads(home);
  const slots = slotsOf(lists);
  const [likely, rival] = build ? likelySlots(slots, build.name) : [];
  const target = synced ? (chosen ?? (rival ? "" : (likely?.label ?? NEW))) : "";
  const slot = slots.find(({ label }) => label === target);
  const editing = !build || target === NEW;
  useEffect(() => {
    if (!file || locked) return;
    setState({ busy: `Reading ${file.name} (${bytes(file.size)})…` });
    const finish = (state: State, next: typeof draft.value): void => {
      if (draft.value.file !== file) return;
      draft.set(next);
      setChosen(undefined);
      setState(state);
    };
    read(file, namespace).then(
      (result) => finish({}, result),
      (thrown) => finish({ error: asError(thrown).message }, { ...draft.value, file: undefined }),
    );
  }, [file, locked]);
  if (locked) {
    return (
      <Page title="Deploy">
        <Empty icon="lock" title={info.readOnly ? "This dashboard is read-only" : `You may not deploy to ${namespace}`}>
          <p>
            <Prose
              text={
                info.readOnly
                  ? "Start `dhow ui` without `--read-only` to make changes."
                  : "Select another namespace, or ask an administrator for the role `edit`."
              }
            />
          </p>
        </Empty>
      </Page>
    );
  }
  const review = async (): Promise<void> => {
    setState({ busy: "Running a dry run…" });
    try {
      if (build && slot) return setState({ changes: [await reviewImage(home, slot, build.image)] });
      const objects = objectsOf((await loadYaml()).parse(draft.value.text));
      if (objects.length === 0) throw new Error("The manifest has no objects.");
      const reviewed = await reviewManifest(objects, home);
      setState({ changes: build ? reviewed.map(createOnly) : reviewed });
    } catch (thrown) {
      setState({ error: asError(thrown).message });
    }
  };
  const done = (): void => {
    const objects = changes?.map(({ object }) => object) ?? [];
    const main = objects.find(({ apiVersion }) => /^(apps|batch)\//.test(apiVersion ?? "")) ?? objects[0];
    const resource = findKind(resources, main?.apiVersion, main?.kind);
    draft.set({ text: "" });
    if (main && resource) navigate(pagePath(resource, main.metadata));
  };
  const choose = (input: HTMLInputElement): void => {
    if (input.files?.[0]) deploy(input.files[0]);
    input.value = "";
  };
  const missing = build?.program.missing ?? [];
  return (
    <Page title="Deploy" fill>
      <label class="dropzone">
        <Icon name="upload" />
        <span>
          <strong>Drop a .wasm file or a manifest, or choose a file</strong>
          <span class="muted">A program is pushed to the cluster's registry. You review the change before it runs.</span>
        </span>
        <input type="file" class="offscreen" accept=".wasm,.yaml,.yml,.json" onChange={(event) => choose(event.currentTarget)} />
      </label>
      <Notice tone="ok" text={build && `Pushed \`${build.image}\`, a ${build.program.kind} of ${bytes(build.program.size)}.`} />
      <Notice
        tone="warn"
        text={missing.length > 0 ? `No node provides these imports, so the program will not start: ${missing.join(", ")}` : ""}
      />
      <Notice tone="bad" text={error} />
      {build && !synced && <Pending />}
      {build && synced && (
        <div class="tools">
          <span class="muted">Target in {home}</span>
          <Select
            label="Target"
            value={target}
            options={[...(target ? [] : [""]), NEW, ...slots.map(({ label }) => label)].map((label) => [
              label,
              label || "Several containers match: choose one",
            ])}
            onChange={setChosen}
          />
        </div>
      )}
      {build && slot && (
        <div class="card panel">
          <SheetTable
            sheet={{ title: "Images", columns: ["Current image", "New image"], rows: [[shortImage(slot.image), build.image]] }}
          />
        </div>
      )}
      {editing && (
        <Editor
          text={text}
          label="Manifest"
          hint="Or paste YAML here"
          readOnly={false}
          onChange={(changed) => draft.set({ text: changed, build })}
          onSubmit={review}
        />
      )}
      <div class="tools">
        <span class="muted spacer" role="status">
          {busy ?? (editing ? `Objects without a namespace go to ${home}.` : "Only the image changes.")}
        </span>
        {build && <Button onClick={() => draft.set({ text: "" })}>Discard</Button>}
        <Button look="primary" disabled={(editing ? !text.trim() : !slot) || !!busy} onClick={review}>
          Review changes
        </Button>
      </div>
      {changes && <Review changes={changes} verb="Apply" onDone={done} onClose={() => setState({})} />}
    </Page>
  );
}
