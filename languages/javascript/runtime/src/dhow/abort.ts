// Abort signals. In the engine's own, `throwIfAborted` never throws and the result of `any` has no events.

import { startTimer } from "./loop.js";

export class AbortSignal extends EventTarget {
  aborted = false;
  reason: unknown;
  onabort: ((event: Event) => void) | null = null;

  static abort(reason?: unknown): AbortSignal {
    const signal = new AbortSignal();
    abort(signal, reason);
    return signal;
  }

  static timeout(delay: number): AbortSignal {
    const signal = new AbortSignal();
    startTimer(
      () =>
        abort(
          signal,
          new DOMException("The operation timed out", "TimeoutError"),
        ),
      delay,
      "background",
    );
    return signal;
  }

  static any(sources: Iterable<AbortSignal>): AbortSignal {
    const signal = new AbortSignal();
    for (const source of sources) {
      if (source.aborted) abort(signal, source.reason);
      else source.addEventListener("abort", () => abort(signal, source.reason));
    }
    return signal;
  }

  throwIfAborted(): void {
    if (this.aborted) throw this.reason;
  }
}

export class AbortController {
  readonly signal = new AbortSignal();

  abort(reason?: unknown): void {
    abort(this.signal, reason);
  }
}

function abort(
  signal: AbortSignal,
  reason: unknown = new DOMException("The operation was aborted", "AbortError"),
): void {
  if (signal.aborted) return;
  signal.aborted = true;
  signal.reason = reason;
  if (signal.onabort) signal.addEventListener("abort", signal.onabort);
  signal.dispatchEvent(new Event("abort"));
}
