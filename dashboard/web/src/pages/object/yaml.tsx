// The object as YAML. An edit is tried in a dry run and shown as a diff before it is saved.
import type { JSX } from "preact";
import { useEffect, useMemo, useState } from "preact/hooks";
import { asError, kube } from "../../client/api.ts";
import { type Change, loadYaml, reviewEdit } from "../../client/apply.ts";
import { useCan } from "../../client/cluster.ts";
import { useLoad } from "../../client/load.ts";
import type { KubeObject } from "../../core/kube.ts";
import { conceal, objectsOf, tidy } from "../../core/manifest.ts";
import { apiPath, isKind } from "../../core/resources.ts";
import { Button, Notice, Pending } from "../../ui/basics.tsx";
import { Editor } from "../../ui/editor.tsx";
import { Review } from "../../ui/review.tsx";
import type { Subject } from "./page.tsx";

interface Edit {
  /** The object on which the edit began. */
  uid: string;
  /** The text when the edit began. Only the differences from it are sent. */
  base: string;
  text: string;
}

/** The unsaved edits by API path, so that they outlive a visit to another page and the object itself. Those of Secrets are not kept. */
export const unsaved = new Map<string, Edit>();

export function Yaml({ resource, object }: Subject): JSX.Element {
  const { namespace, name, uid = "", resourceVersion } = object.metadata;
  const path = apiPath(resource, namespace, name);
  const secret = isKind(resource, "Secret");
  const { value: yaml, error: unloaded } = useLoad("yaml", loadYaml);
  const mayEdit = useCan("patch", resource, { namespace, name });
  const [revealing, setRevealing] = useState(false);
  const revealed = useLoad(revealing ? resourceVersion : undefined, () => kube<KubeObject>(path));
  const [edit, setEdit] = useState(unsaved.get(path));
  const [{ change, error, busy }, setState] = useState<{ change?: Change; error?: string; busy?: boolean }>({});
  const shown = revealed.value ?? object;
  const hidden = secret && !revealed.value;
  const live = useMemo(
    () => yaml?.print(hidden ? conceal(shown) : { ...shown, metadata: tidy(shown.metadata) }) ?? "",
    [yaml, shown, hidden],
  );
  useEffect(() => {
    unsaved.delete(path);
    if (!edit) return;
    if (!secret) unsaved.set(path, edit);
    const warn = (event: Event): void => event.preventDefault();
    addEventListener("beforeunload", warn);
    return () => removeEventListener("beforeunload", warn);
  }, [edit, path, secret]);
  if (!yaml) return <Pending error={unloaded} />;

  const review = async (): Promise<void> => {
    if (!edit) return;
    setState({ busy: true });
    try {
      const [edited, ...others] = objectsOf(yaml.parse(edit.text));
      if (!edited || others.length > 0) throw new Error("The text must contain exactly one object. Use Deploy for several.");
      setState({ change: await reviewEdit(path, yaml.parse(edit.base)[0] as KubeObject, edited) });
    } catch (thrown) {
      setState({ error: asError(thrown).message });
    }
  };
  const discard = (): void => {
    setEdit(undefined);
    setState({});
  };
  const onChange = (text: string): void => {
    const base = edit?.base ?? live;
    setEdit(text === base ? undefined : { uid: edit?.uid ?? uid, base, text });
  };
  const editable = !!mayEdit && !hidden;
  const hint = hidden
    ? "The values of this Secret are hidden."
    : edit
      ? "Unsaved changes"
      : editable
        ? "Edit the text to change the object."
        : "Read-only";
  return (
    <>
      <div class="tools toolbar">
        <span class="muted spacer">{hint}</span>
        {secret && !edit && (
          <Button icon="eye" onClick={() => setRevealing(!revealing)}>
            {revealing ? "Hide values" : "Reveal values"}
          </Button>
        )}
        {edit && <Button onClick={discard}>Discard</Button>}
        {editable && (
          <Button look="primary" disabled={!edit || busy} onClick={review}>
            Review changes
          </Button>
        )}
      </div>
      <Notice tone="bad" text={error ?? revealed.error?.message} />
      <Notice
        tone="warn"
        text={
          edit && edit.uid !== uid ? "The object was deleted and created again. Saving applies your changes to the new one." : ""
        }
      />
      <Editor text={edit?.text ?? live} label="YAML" hint="" readOnly={!editable} onChange={onChange} onSubmit={review} />
      {change && <Review changes={[change]} verb="Save" onDone={discard} onClose={() => setState({})} />}
    </>
  );
}
