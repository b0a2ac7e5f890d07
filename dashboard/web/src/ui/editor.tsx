import type { EditorView } from "@codemirror/view";
import type { JSX } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { useLoad } from "../client/load.ts";
import type { Options } from "../vendor/editor.ts";
import { Pending } from "./basics.tsx";

/** A YAML editor that shows `text`. */
export function Editor(props: Options): JSX.Element {
  const { value: library, error } = useLoad("editor", () => import("../vendor/editor.ts"));
  const parent = useRef<HTMLDivElement>(null);
  const view = useRef<EditorView | undefined>(undefined);
  const latest = useRef(props);
  latest.current = props;
  const { text, readOnly } = props;
  useLayoutEffect(() => {
    if (!library || !parent.current) return;
    view.current = library.createEditor(parent.current, {
      ...latest.current,
      readOnly,
      onChange: (changed) => changed === latest.current.text || latest.current.onChange(changed),
      onSubmit: () => latest.current.onSubmit(),
    });
    return () => view.current?.destroy();
  }, [library, readOnly]);
  useLayoutEffect(() => {
    if (view.current) library?.setText(view.current, text);
  }, [library, text]);
  return library ? <div class="editor card" ref={parent} /> : <Pending error={error} />;
}
