import { useEffect, useRef, useState } from "preact/hooks";
import { type ApiError, asError } from "./api.ts";
import { useCell } from "./cell.ts";
import { recoveries } from "./streams.ts";

const RETRY_MS = 3000;
/** Rights seldom change, and each refusal is a line in the audit log. */
const FORBIDDEN_RETRY_MS = 60_000;

export interface Loaded<T> {
  value?: T;
  error?: ApiError;
}

/**
 * Runs `load` when `key` changes, after an outage, and every `everyMs` while the tab is visible. An absent key loads
 * nothing. A temporary failure is retried, and keeps the earlier value.
 */
export function useLoad<T>(key: string | undefined, load: () => Promise<T>, everyMs?: number): Loaded<T> {
  const [state, setState] = useState<Loaded<T> & { key?: string }>({});
  const latest = useRef(load);
  latest.current = load;
  const recovery = useCell(recoveries);
  // A recovery repeats the request.
  useEffect(() => {
    if (key === undefined) return;
    let active = true;
    let timer = 0;
    const run = async (): Promise<void> => {
      let delay = everyMs;
      try {
        const value = await latest.current();
        if (active) setState({ key, value });
      } catch (thrown) {
        const error = asError(thrown);
        const temporary = error.code === 0 || error.code === 429 || error.code >= 500;
        if (temporary) delay ??= RETRY_MS;
        if (error.code === 403) delay &&= FORBIDDEN_RETRY_MS;
        if (active) setState((old) => ({ key, error, value: temporary && old.key === key ? old.value : undefined }));
      }
      const wait = (): void => {
        timer = setTimeout(() => (document.hidden ? wait() : run()), delay);
      };
      if (active && delay) wait();
    };
    void run();
    return () => {
      active = false;
      clearTimeout(timer);
    };
  }, [key, everyMs, recovery]);
  return state.key === key ? state : {};
}

/** Loads a library's style sheet once. */
export function loadStyles(name: string): Promise<void> {
  const href = `/assets/${name}.css`;
  if (document.querySelector(`link[href="${href}"]`)) return Promise.resolve();
  return new Promise((resolve, reject) => {
    const element = Object.assign(document.createElement("link"), { rel: "stylesheet", href });
    element.onload = () => resolve();
    element.onerror = () => {
      element.remove();
      reject(new Error(`${href} could not be loaded.`));
    };
    document.head.prepend(element);
  });
}
