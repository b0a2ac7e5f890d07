// Keyboard shortcuts.
import type { JSX } from "preact";
import { useEffect } from "preact/hooks";
import { navigate } from "../client/router.ts";
import { Button } from "../ui/basics.tsx";
import { Dialog } from "../ui/dialog.tsx";
import { DEPLOY, LISTS, PAGES } from "./places.ts";

export type Overlay = "palette" | "keys" | undefined;

export const MODIFIER = /Mac|iPhone|iPad/.test(navigator.userAgent) ? "⌘" : "Ctrl";

const PLACES = [...PAGES, ...LISTS, DEPLOY].filter(({ key }) => key);
/** The time within which the key after G counts. */
const SEQUENCE_MS = 1500;

function all(selector: string): HTMLElement[] {
  return [...document.querySelectorAll<HTMLElement>(selector)];
}

/** Moves the focus to the next or the previous row. Tables render further rows as they scroll. */
function moveRow(step: number): void {
  const rows = all("main [data-row]");
  const index = rows.findIndex((row) => row === document.activeElement || row.closest("tr")?.contains(document.activeElement));
  const next = rows[index < 0 ? 0 : index + step];
  next?.focus({ preventScroll: true });
  next?.scrollIntoView({ block: "nearest" });
}

export function useShortcuts(show: (overlay: Overlay) => void): void {
  useEffect(() => {
    let sequenceEnd = 0;
    const action = (
      { key, ctrlKey, metaKey, altKey, timeStamp }: KeyboardEvent,
      target: HTMLElement,
    ): (() => void) | undefined => {
      if ((ctrlKey || metaKey) && key === "k") return () => show("palette");
      if (ctrlKey || metaKey || altKey) return undefined;
      const inFilter = target.matches("input[type=search]");
      if (inFilter && (key === "ArrowDown" || key === "Enter")) return () => moveRow(1);
      if (target.closest("input, select, textarea, .cm-editor")) return undefined;
      const place = timeStamp < sequenceEnd ? PLACES.find((entry) => entry.key === key) : undefined;
      sequenceEnd = key === "g" ? timeStamp + SEQUENCE_MS : 0;
      if (place) return () => navigate(place.path);
      const onRow = target.hasAttribute("data-row");
      if (key === "j" || (onRow && key === "ArrowDown")) return () => moveRow(1);
      if (key === "k" || (onRow && key === "ArrowUp")) return () => moveRow(-1);
      if (key === "/") return () => (all("main input[type=search]")[0] ?? { focus: () => show("palette") }).focus();
      if (key === "?") return () => show("keys");
      return /^[1-9]$/.test(key) ? () => all(".tabs a")[Number(key) - 1]?.click() : undefined;
    };
    const onKeyDown = (event: KeyboardEvent): void => {
      if (event.defaultPrevented || !(event.target instanceof HTMLElement) || document.querySelector("dialog[open]")) return;
      const run = action(event, event.target);
      if (run) event.preventDefault();
      run?.();
    };
    addEventListener("keydown", onKeyDown);
    return () => removeEventListener("keydown", onKeyDown);
  }, [show]);
}

export function Shortcuts({ onClose }: { onClose(): void }): JSX.Element {
  const entries: [string, string[]][] = [
    ["Command palette", [MODIFIER, "K"]],
    ["Filter the page", ["/"]],
    ["Next or previous row", ["J", "K"]],
    ["Expand or collapse a row", ["→", "←"]],
    ["Open a tab of an object", ["1 to 9"]],
    ["Review edited YAML", [MODIFIER, "S"]],
    ["Leave the terminal", ["Shift", "Tab"]],
    ...PLACES.map(({ label, key = "" }): [string, string[]] => [`Go to ${label}`, ["G", key.toUpperCase()]]),
  ];
  return (
    <Dialog title="Keyboard shortcuts" look="wide" onClose={onClose}>
      <form>
        <div class="section-head">
          <h2>Keyboard shortcuts</h2>
          <Button icon="close" label="Close" look="quiet" onClick={onClose} />
        </div>
        <dl class="shortcuts">
          {entries.map(([label, keys]) => (
            <div key={label}>
              <dt>{label}</dt>
              <dd>
                {keys.map((key) => (
                  <kbd key={key}>{key}</kbd>
                ))}
              </dd>
            </div>
          ))}
        </dl>
      </form>
    </Dialog>
  );
}
