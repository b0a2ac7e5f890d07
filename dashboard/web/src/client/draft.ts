import { Cell } from "./cell.ts";
import { navigate } from "./router.ts";

/** The content of the Deploy page. It survives visits to other pages. */
export const draft = new Cell<{ text: string; file?: File }>({ text: "" });

/** Opens the Deploy page with a manifest, or with a file to read. */
export function deploy(source: string | File): void {
  draft.set(typeof source === "string" ? { text: source } : { text: draft.value.text, file: source });
  navigate("/deploy");
}
