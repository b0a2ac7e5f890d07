// Requests to `dhow ui`, and the session that they belong to.
import { type LoggedIn, ROUTES, type Status, subprotocols, TOKEN_HEADER } from "../protocol.ts";
import { Cell } from "./cell.ts";

const SESSION_KEY = "dhow.session";

export class ApiError extends Error {
  readonly code: number;
  readonly reason: string;

  constructor(status: Status) {
    super(status.message);
    this.code = status.code;
    this.reason = status.reason;
  }
}

export function asError(error: unknown): ApiError {
  if (error instanceof ApiError) return error;
  return new ApiError({ code: 0, reason: "", message: error instanceof Error ? error.message : String(error) });
}

/** The session token. It is empty while the page is signed out. */
export const session = new Cell(localStorage.getItem(SESSION_KEY) ?? "");
let refused = "";

/** Continues with a session that a newer link has stored. The reload drops all state of the earlier user and cluster. */
function resumeStored(): void {
  const stored = localStorage.getItem(SESSION_KEY);
  if (!session.value && stored && stored !== refused) location.reload();
}

addEventListener("storage", resumeStored);

/** Exchanges the token in the link's fragment, if there is one. A used link leaves the stored session in place. */
export async function signIn(): Promise<void> {
  const token = new URLSearchParams(location.hash.slice(1)).get("token");
  if (!token) return;
  history.replaceState(null, "", location.pathname + location.search);
  const response = await fetch(ROUTES.login, {
    method: "POST",
    headers: { "Content-Type": "application/json" },
    body: JSON.stringify({ token }),
  }).catch(() => undefined);
  if (!response?.ok) return;
  const granted = (await response.json()) as LoggedIn;
  localStorage.setItem(SESSION_KEY, granted.session);
  session.set(granted.session);
}

export interface Options {
  method?: string;
  /** Sent as JSON, unless it is a file. */
  body?: unknown;
  type?: string;
  accept?: string;
  onWarning?(text: string): void;
}

export async function request<T>(path: string, { method, body, type, accept, onWarning }: Options = {}): Promise<T> {
  const token = session.value;
  const response = await fetch(path, {
    method: method ?? (body === undefined ? "GET" : "POST"),
    headers: { [TOKEN_HEADER]: token, Accept: accept ?? "application/json", "Content-Type": type ?? "application/json" },
    body: body instanceof Blob || body === undefined ? body : JSON.stringify(body),
    cache: "no-store",
  }).catch(() => {
    throw new ApiError({ code: 0, reason: "Offline", message: "`dhow ui` does not respond." });
  });
  for (const [, text = ""] of response.headers.get("Warning")?.matchAll(/299 \S+ "((?:[^"\\]|\\.)*)"/g) ?? []) {
    onWarning?.(text.replace(/\\(.)/g, "$1"));
  }
  if (response.ok) return (await response.json()) as T;
  const status = (await response.json().catch(() => ({}))) as Partial<Status>;
  if (status.reason === "NoSession" && token && session.value === token) {
    refused = token;
    session.set("");
    resumeStored();
  }
  // The API repeats the whole patch before the fault in it.
  const message =
    status.message?.replace(/^.*: strict decoding error: /s, "The API refuses the change: ") ??
    `The request failed with status ${response.status}.`;
  throw new ApiError({ code: response.status, reason: status.reason ?? "", message });
}

/** Calls the Kubernetes API with the caller's rights. */
export function kube<T>(path: string, options?: Options): Promise<T> {
  return request(ROUTES.api + path, options);
}

export const MERGE_PATCH = { method: "PATCH", type: "application/merge-patch+json" };

export function openSocket(path: string): WebSocket {
  return new WebSocket(location.origin.replace(/^http/, "ws") + path, subprotocols(session.value));
}
