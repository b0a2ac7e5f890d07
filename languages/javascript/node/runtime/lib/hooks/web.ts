// The functions that `edits` make `EventTarget`, `AbortSignal` and `MessagePort` call.

type Listener = ((event: Event) => void) | { handleEvent(event: Event): void };
type Message = { value: unknown; messageError: boolean };

/** Reports the error of a listener as uncaught, and lets the other listeners run. */
export function rethrow(error: unknown): void {
  process.nextTick(() => {
    throw error;
  });
}

export function callListener(
  listener: Listener,
  target: EventTarget,
  event: Event,
): void {
  if (typeof listener === "function") listener.call(target, event);
  else listener.handleEvent(event);
}

/** A port's `start` passes no message, and only resumes the delivery. */
export function enqueue(
  queue: Message[],
  isClosed: boolean,
  ...message: unknown[]
): void {
  if (message.length > 0 && !isClosed)
    queue.push({ value: message[0], messageError: message[1] === true });
}

/** Messages wait for a listener. */
export function canDeliver(
  queue: Message[],
  onmessage: unknown,
  listeners: unknown[],
): boolean {
  return queue.length > 0 && (Boolean(onmessage) || listeners.length > 0);
}
