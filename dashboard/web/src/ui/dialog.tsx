// Modal dialogs and toasts.
import type { JSX } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { asError } from "../client/api.ts";
import { Cell, useCell } from "../client/cell.ts";
import { Button, Notice, type Parent, Prose } from "./basics.tsx";
import { Icon } from "./icon.tsx";

const TOAST_MS = 6000;

interface DialogProps extends Parent {
  title: string;
  look?: "wide" | "palette";
  onClose(): void;
}

/** The browser keeps the focus inside the dialog, closes it on Escape, and returns the focus afterwards. */
export function Dialog({ title, look, onClose, children }: DialogProps): JSX.Element {
  const element = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const dialog = element.current;
    dialog?.showModal();
    // Enter confirms at once, unless the action destroys something.
    const start = dialog?.querySelector<HTMLElement>("input, select, .primary:enabled") ?? dialog?.querySelector("button");
    start?.focus();
    if (start instanceof HTMLInputElement) start.select();
    return () => dialog?.close();
  }, []);
  return (
    <dialog
      ref={element}
      class={look}
      aria-label={title}
      onCancel={onClose}
      onPointerDown={(event) => event.target === element.current && onClose()}
    >
      {children}
    </dialog>
  );
}

interface ConfirmProps extends DialogProps {
  /** The text of the button that runs the action. */
  verb: string;
  danger?: boolean;
  disabled?: boolean;
  /** Returns the text of the toast. A failure is shown in the dialog, which stays open. */
  run(): Promise<string>;
}

export function Confirm({ title, look, verb, danger, disabled, run, onClose, children }: ConfirmProps): JSX.Element {
  const [state, setState] = useState<{ busy?: boolean; error?: string }>({});
  const submit = async (event: Event): Promise<void> => {
    event.preventDefault();
    if (state.busy) return;
    setState({ busy: true });
    try {
      toast(await run());
      onClose();
    } catch (error) {
      setState({ error: asError(error).message });
    }
  };
  return (
    <Dialog title={title} look={look} onClose={onClose}>
      <form onSubmit={submit} aria-busy={state.busy}>
        <h2>{title}</h2>
        <div class="dialog-body">{children}</div>
        <Notice tone="bad" text={state.error} />
        <div class="tools">
          <Button onClick={onClose}>Cancel</Button>
          <Button look={danger ? "danger" : "primary"} disabled={disabled}>
            {verb}
          </Button>
        </div>
      </form>
    </Dialog>
  );
}

const toasts = new Cell<{ text: string; tone: "ok" | "bad" }[]>([]);

export function toast(text: string, tone: "ok" | "bad" = "ok"): void {
  const entry = { text, tone };
  toasts.set([...toasts.value.slice(-2), entry]);
  setTimeout(() => toasts.set(toasts.value.filter((other) => other !== entry)), tone === "ok" ? TOAST_MS : 2 * TOAST_MS);
}

export function toastError(error: unknown): void {
  toast(asError(error).message, "bad");
}

export function Toasts(): JSX.Element {
  return (
    <div class="toasts" role="status">
      {useCell(toasts).map((entry) => (
        <p key={entry} class={entry.tone}>
          <Icon name={entry.tone === "ok" ? "check" : "error"} />
          <span>
            <Prose text={entry.text} />
          </span>
        </p>
      ))}
    </div>
  );
}
