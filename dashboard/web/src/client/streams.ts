// The one WebSocket that carries all watches and logs. It reconnects and resumes its streams by itself.
import {
  type Changes,
  type Lines,
  type LogsRequest,
  ROUTES,
  type StreamError,
  type StreamMessage,
  type WatchRequest,
} from "../protocol.ts";
import { openSocket, request, session } from "./api.ts";
import { Cell } from "./cell.ts";

const RETRY_MS = 1000;

export type Link = { state: "connecting" | "live" | "offline" } | { state: "unreachable"; message?: string };

export const link = new Cell<Link>({ state: "connecting" });
/** Increases whenever the cluster becomes reachable again, so that failed requests are repeated. */
export const recoveries = new Cell(0);

interface Stream {
  request: Omit<WatchRequest, "id"> | Omit<LogsRequest, "id">;
  /** `first` marks the first message after the stream has started or restarted. */
  receive(message: Changes | Lines | StreamError, first: boolean): void;
}

const streams = new Map<number, Stream & { started: boolean }>();
let socket: WebSocket | undefined;
let lastId = 0;

function send(message: object): void {
  if (socket?.readyState === WebSocket.OPEN) socket.send(JSON.stringify(message));
}

/** Starts a stream, and returns the function that stops it. */
export function subscribe(stream: Stream): () => void {
  const id = ++lastId;
  streams.set(id, { ...stream, started: false });
  send({ ...stream.request, id });
  return () => {
    streams.delete(id);
    send({ op: "stop", id });
  };
}

export function connect(): void {
  socket?.close();
  socket = undefined;
  if (!session.value) return;
  const opened = openSocket(ROUTES.streams);
  socket = opened;
  opened.onopen = () => {
    for (const [id, stream] of streams) {
      stream.started = false;
      send({ ...stream.request, id });
    }
  };
  opened.onmessage = (event: MessageEvent<string>) => {
    for (const message of JSON.parse(event.data) as StreamMessage[]) dispatch(message);
  };
  opened.onclose = async () => {
    if (socket !== opened) return;
    link.set({ state: "offline" });
    // A refused WebSocket gives no reason. A plain request finds out whether the session has ended.
    await request(ROUTES.info).catch(() => undefined);
    setTimeout(() => socket === opened && connect(), RETRY_MS);
  };
}

function dispatch(message: StreamMessage): void {
  if (message.type === "cluster") {
    const wasDown = link.value.state === "offline" || link.value.state === "unreachable";
    link.set(message.reachable ? { state: "live" } : { state: "unreachable", message: message.message });
    if (message.reachable && wasDown) recoveries.set(recoveries.value + 1);
    return;
  }
  const stream = streams.get(message.id);
  if (!stream) return;
  const first = !stream.started;
  stream.started ||= message.type !== "error";
  stream.receive(message, first);
}
