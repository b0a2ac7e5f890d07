// The dialog that shows the result of a dry run before anything is written.
import type { JSX } from "preact";
import { asError } from "../client/api.ts";
import type { Change } from "../client/apply.ts";
import { count, visible } from "../core/format.ts";
import type { Health } from "../core/tone.ts";
import { Notice, Status } from "./basics.tsx";
import { Confirm } from "./dialog.tsx";

const ACTIONS: Record<Change["action"], Health> = {
  create: { tone: "ok", label: "Create" },
  update: { tone: "busy", label: "Update" },
  unchanged: { tone: "idle", label: "Unchanged" },
  invalid: { tone: "bad", label: "Refused" },
};
const SIGNS = { added: "+", removed: "-", same: " ", gap: "⋯" };

export function Review({
  changes,
  verb,
  onDone,
  onClose,
}: {
  changes: Change[];
  verb: string;
  onDone(): void;
  onClose(): void;
}): JSX.Element {
  const pending = changes.filter(({ action }) => action !== "unchanged");
  const refused = changes.some(({ action }) => action === "invalid");
  const name = ({ object }: Change): string => `${object.kind} ${object.metadata.name}`;
  const run = async (): Promise<string> => {
    for (const [index, change] of pending.entries()) {
      await change.commit().catch((error) => {
        throw new Error(
          `${name(change)}: ${asError(error).message}${index > 0 ? ` (${count(index, "object")} before it applied)` : ""}`,
        );
      });
    }
    onDone();
    return pending.length === 1 && pending[0] ? `${name(pending[0])} saved` : `${count(pending.length, "object")} applied`;
  };
  return (
    <Confirm
      title="Review changes"
      look="wide"
      verb={verb}
      disabled={refused || pending.length === 0}
      run={run}
      onClose={onClose}
    >
      <p class="muted">
        {refused
          ? "The dry run failed. Nothing has been changed."
          : "This is the result of a dry run on the server. Nothing has been changed yet."}
      </p>
      {changes.map((change, position) => (
        <details
          key={position}
          class="card change"
          open={change.action !== "create" || changes.length === 1 || change.warnings.length > 0}
        >
          <summary>
            <strong>{visible(name(change))}</strong>
            <span class="muted spacer">{change.object.metadata.namespace}</span>
            <Status health={ACTIONS[change.action]} />
          </summary>
          <Notice tone="bad" text={change.error} />
          {change.warnings.map((text) => (
            <Notice key={text} tone="warn" text={text} />
          ))}
          {change.lines.length > 0 && (
            <pre class="diff">
              {change.lines.map(({ kind, text }, index) => (
                <span key={index} class={kind}>{`${SIGNS[kind]} ${visible(text)}\n`}</span>
              ))}
            </pre>
          )}
        </details>
      ))}
    </Confirm>
  );
}
