// Logs that are followed on the stream, and searches of the logs that the nodes keep.
import { useEffect, useRef, useState } from "preact/hooks";
import { advance, type Cursor, identify, LINES_MAX, type Line, merge } from "../core/logs.ts";
import { type Query, withQuery } from "../core/resources.ts";
import type { LogsRequest } from "../protocol.ts";
import { ApiError, asError, kube } from "./api.ts";
import { type Loaded, useLoad } from "./load.ts";
import { subscribe } from "./streams.ts";

const TYPING_MS = 300;
const SEARCH_POLL_MS = 2000;
/** The time by which each poll overlaps the previous one, for lines that reach a node's files late. */
const SEARCH_OVERLAP_MS = 5000;

export type LogSource = Omit<LogsRequest, "op" | "id">;

export interface Log {
  lines: Line[];
  started: boolean;
  notice?: string;
  error?: ApiError;
  /** Loads the lines before the first one, if there are any. */
  older?(): void;
}

const EMPTY: Log = { lines: [], started: false };

/** Follows a log. An absent source follows nothing. */
export function useLog(source: LogSource | undefined): Log {
  const key = source && JSON.stringify(source);
  const [state, setState] = useState<{ key?: string; log: Log }>({ log: EMPTY });
  useEffect(() => {
    if (!key) return;
    let log = EMPTY;
    let received = 0;
    return subscribe({
      request: { op: "logs", ...(JSON.parse(key) as LogSource) },
      receive: (message, first) => {
        if (message.type === "lines") {
          // After a reconnection the server sends the earlier lines again.
          const lines = merge(first ? [] : log.lines, identify(message.lines, received));
          received += message.lines.length;
          log = { lines, started: true, notice: message.notice ?? log.notice };
        } else if (message.type === "error") log = { ...log, error: new ApiError(message.status) };
        setState({ key, log });
      },
    });
  }, [key]);
  return state.key === key ? state.log : EMPTY;
}

interface Found {
  time: string;
  lines: Line[];
  continue?: string;
  warnings: { node: string; reason: string; message: string }[];
}

interface Search {
  key: string;
  lines: Line[];
  cursor?: Cursor;
  next?: string;
  notice?: string;
}

/** Searches the logs of running and deleted Pods, and keeps adding new matches. An absent query searches nothing. */
export function useLogSearch(query: Query | undefined): Log {
  const path = (more: Query): string => withQuery("/dhow/v1/logs", { ...query, ...more });
  const key = path({});
  const current = useRef<Search>({ key, lines: [] });
  if (current.current.key !== key) current.current = { key, lines: [] };
  const search = current.current;
  const [, render] = useState({});
  const poll = async (): Promise<true> => {
    let since = query?.since;
    if (search.cursor) {
      const start = Math.max(Date.parse(search.cursor.time) - SEARCH_OVERLAP_MS, Date.parse(since ?? "") || 0);
      if (start >= Date.parse(query?.until ?? "")) return true;
      since = new Date(start).toISOString();
    }
    const found = await kube<Found>(path({ since }));
    const skipped = search.cursor && found.continue ? ["Lines arrive faster than the page reads them, so some are missing."] : [];
    if (!search.cursor) search.next = found.continue;
    const absent = found.warnings.filter(({ reason }) => reason !== "Incomplete").map(({ node }) => node);
    search.cursor = advance(search.cursor, found.time, absent);
    search.lines = merge(search.lines, found.lines);
    search.notice = [...found.warnings.map(({ message }) => `${message}.`), ...skipped].join(" ");
    return true;
  };
  const { error } = useLoad(query && key, poll, SEARCH_POLL_MS);
  const older = async (): Promise<void> => {
    try {
      const found = await kube<Found>(path({ continue: search.next }));
      search.lines = merge(search.lines, found.lines);
      search.next = found.continue;
    } catch (thrown) {
      search.notice = asError(thrown).message;
    }
    render({});
  };
  const { lines, cursor, next, notice } = search;
  return { lines, started: !!cursor, notice, error, older: next && lines.length < LINES_MAX ? older : undefined };
}

/** Loads a result of a search with up to `context` lines of its container on each side. */
export function useSurroundings({ id, namespace, pod, node }: Line, context: string): Loaded<Pick<Log, "lines" | "notice">> {
  const path = withQuery("/dhow/v1/logs", { namespace, pod, node, around: id, context });
  return useLoad(path, async () => {
    const { lines, warnings } = await kube<Found>(path);
    return { lines: merge([], lines), notice: warnings.map(({ message }) => `${message}.`).join(" ") };
  });
}

/** Returns a value once it has stopped changing, so that typing does not start a search for each key. */
export function useSettled<T>(value: T): T {
  const [settled, setSettled] = useState(value);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(value), TYPING_MS);
    return () => clearTimeout(timer);
  }, [value]);
  return settled;
}
