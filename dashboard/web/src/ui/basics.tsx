// The small elements that all pages use.
import type { ComponentChildren, JSX } from "preact";
import { useContext, useEffect } from "preact/hooks";
import type { ApiError } from "../client/api.ts";
import { clock, useCell } from "../client/cell.ts";
import { ClusterContext, useCluster } from "../client/cluster.ts";
import { scoped } from "../client/router.ts";
import { age, sentence, visible } from "../core/format.ts";
import type { Labels } from "../core/kube.ts";
import { findKind, pagePath } from "../core/resources.ts";
import type { Health, Tone } from "../core/tone.ts";
import { Icon, type IconName } from "./icon.tsx";

export interface Parent {
  children?: ComponentChildren;
}

interface ButtonProps extends Parent {
  icon?: IconName;
  /** The name of a button that shows only an icon. */
  label?: string;
  look?: "primary" | "danger" | "quiet";
  pressed?: boolean;
  disabled?: boolean;
  /** A button without a handler submits its form. */
  onClick?(): void;
}

export function Button({ icon, label, look, pressed, disabled, onClick, children }: ButtonProps): JSX.Element {
  return (
    <button
      type={onClick ? "button" : "submit"}
      class={`button ${look ?? ""} ${children ? "" : "square"}`}
      aria-label={label}
      title={label}
      aria-pressed={pressed}
      disabled={disabled}
      onClick={onClick}
    >
      {icon && <Icon name={icon} />}
      {children}
    </button>
  );
}

/** `row` makes the link a stop for the keys J and K. */
export function Link({ to, look, row, children }: Parent & { to: string; look?: string; row?: boolean }): JSX.Element {
  return (
    <a href={scoped(to)} class={look} data-row={row}>
      {children}
    </a>
  );
}

/** Links to the object that a reference names, if the cluster serves its kind. */
export function Reference(to: {
  apiVersion?: string;
  kind?: string;
  namespace?: string;
  name?: string;
  row?: boolean;
}): JSX.Element {
  const resource = findKind(useCluster().resources, to.apiVersion ?? "v1", to.kind);
  const name = to.name ?? "";
  return (
    <>
      <span class="muted">{visible(to.kind ?? "")} </span>
      {resource ? (
        <Link to={pagePath(resource, { name, namespace: to.namespace })} row={to.row}>
          {visible(name)}
        </Link>
      ) : (
        visible(name)
      )}
    </>
  );
}

export function Status({ health }: { health: Health }): JSX.Element {
  return (
    <span class={`status ${health.tone}`} title={health.label.length > 20 ? health.label : undefined}>
      <span>{health.label}</span>
    </span>
  );
}

export function Age({ since }: { since: string | number | undefined }): JSX.Element | null {
  const now = useCell(clock);
  const date = new Date(since ?? Number.NaN);
  if (Number.isNaN(date.getTime())) return null;
  return <time title={date.toISOString()}>{age(date.getTime(), now)}</time>;
}

/** Shows text in which backticks mark code. No other markup exists. */
export function Prose({ text }: { text: string }): JSX.Element {
  return (
    <>
      {visible(text)
        .split(/`([^`]*)`/)
        .map((part, index) => (index % 2 ? <code key={part}>{part}</code> : part))}
    </>
  );
}

export function Page(
  props: Parent & { title: string; heading?: ComponentChildren; tools?: ComponentChildren; fill?: boolean },
): JSX.Element {
  useEffect(() => {
    document.title = `${props.title} · Dhow`;
  }, [props.title]);
  return (
    <div class={`page ${props.fill ? "fill" : ""}`}>
      <div class="page-head">
        {props.heading ?? <h1>{props.title}</h1>}
        <div class="tools">{props.tools}</div>
      </div>
      {props.children}
    </div>
  );
}

export function Section({ title, aside, children }: Parent & { title: string; aside?: ComponentChildren }): JSX.Element {
  return (
    <section class="section">
      <div class="section-head">
        <h2>{title}</h2>
        {aside}
      </div>
      {children}
    </section>
  );
}

export function Empty({ icon, title, children }: Parent & { icon: IconName; title: string }): JSX.Element {
  return (
    <div class="empty">
      <Icon name={icon} />
      <strong>{title}</strong>
      {children}
    </div>
  );
}

/** Stands in for content that is still loading, or that failed to load. */
export function Pending({ error }: { error?: ApiError }): JSX.Element {
  const limited = useContext(ClusterContext)?.clusterWide === false;
  if (!error) {
    return (
      <div class="skeleton" role="status" aria-label="Loading">
        <i />
        <i />
        <i />
      </div>
    );
  }
  const titles: Record<number, string> = {
    401: "The cluster rejects your credentials",
    403: "You do not have access",
    404: "Not found",
  };
  return (
    <Empty icon={error.code === 403 ? "lock" : "error"} title={titles[error.code] ?? "This could not be loaded"}>
      <p>
        <Prose text={error.code === 403 ? error.message : sentence(error.message)} />
      </p>
      {limited && error.code === 403 && error.message.includes("in the namespace") && (
        <p>
          <Prose text="If you work in another namespace, enter it in the Namespace field at the top, or start `dhow ui -n NAME`." />
        </p>
      )}
    </Empty>
  );
}

export function Notice({ tone, text }: { tone: Tone; text: string | undefined }): JSX.Element | null {
  if (!text) return null;
  return (
    <p class={`notice ${tone}`} role={tone === "bad" ? "alert" : undefined}>
      <Prose text={text} />
    </p>
  );
}

/** A list of named values. Entries without a value are left out. */
export function Facts({ entries }: { entries: [string, ComponentChildren][] }): JSX.Element {
  return (
    <dl class="facts">
      {entries.map(
        ([name, value]) =>
          (value || value === 0) && (
            <div key={name}>
              <dt>{name}</dt>
              <dd>{typeof value === "string" ? visible(value) : value}</dd>
            </div>
          ),
      )}
    </dl>
  );
}

export function chips(labels: Labels | undefined): JSX.Element[] | undefined {
  const entries = Object.entries(labels ?? {}).map(([key, value]) =>
    visible(`${key}=${value.slice(0, 300)}${value.length > 300 ? "…" : ""}`),
  );
  return entries.length > 0
    ? entries.map((text) => (
        <span class="chip" key={text}>
          {text}
        </span>
      ))
    : undefined;
}

/** A decorative bar. The figures that it shows are always given as text too. */
export function Bar({ parts, total }: { parts: [Tone, number][]; total: number }): JSX.Element {
  return (
    <span class="bar" aria-hidden="true">
      {parts.map(
        ([tone, size]) =>
          size > 0 && <i key={tone} class={tone} style={{ width: `${Math.min(100, (100 * size) / (total || 1))}%` }} />,
      )}
    </span>
  );
}

export function Filter({ label, value, onChange }: { label: string; value: string; onChange(value: string): void }): JSX.Element {
  return (
    <label class="filter">
      <Icon name="search" />
      <input
        type="search"
        aria-label={label}
        placeholder={label}
        value={value}
        onInput={(event) => onChange(event.currentTarget.value)}
      />
      <kbd>/</kbd>
    </label>
  );
}

export function Select(props: {
  label: string;
  value: string;
  options: [string, string][];
  onChange(value: string): void;
}): JSX.Element {
  return (
    <select aria-label={props.label} value={props.value} onChange={(event) => props.onChange(event.currentTarget.value)}>
      {props.options.map(([value, text]) => (
        <option key={value} value={value}>
          {text}
        </option>
      ))}
    </select>
  );
}
