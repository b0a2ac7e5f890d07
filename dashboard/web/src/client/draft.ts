import type { Upload } from "../protocol.ts";
import { Cell } from "./cell.ts";
import { navigate } from "./router.ts";

/** A program that was pushed for one namespace. */
export interface Build extends Upload {
  namespace: string;
  name: string;
}

/** The content of the Deploy page. It survives visits to other pages. */
export const draft = new Cell<{ text: string; file?: File; build?: Build }>({ text: "" });

/** Opens the Deploy page with a manifest, or with a file to read. */
export function deploy(source: string | File): void {
  draft.set(typeof source === "string" ? { text: source } : { ...draft.value, file: source });
  navigate("/deploy");
}
