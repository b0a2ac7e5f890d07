import { useLayoutEffect, useReducer } from "preact/hooks";

/** A value that components can follow. */
export class Cell<T> {
  value: T;
  private readonly listeners = new Set<() => void>();

  constructor(value: T) {
    this.value = value;
  }

  set(value: T): void {
    if (Object.is(value, this.value)) return;
    this.value = value;
    for (const listener of [...this.listeners]) listener();
  }

  listen(listener: () => void): () => void {
    this.listeners.add(listener);
    return () => void this.listeners.delete(listener);
  }
}

export function useCell<T>(cell: Cell<T>): T {
  const [, render] = useReducer<number, void>((renders) => renders + 1, 0);
  const seen = cell.value;
  useLayoutEffect(() => {
    if (!Object.is(cell.value, seen)) render();
    return cell.listen(render);
  }, [cell]);
  return seen;
}

/** The current time, updated every second. */
export const clock = new Cell(Date.now());
setInterval(() => document.hidden || clock.set(Date.now()), 1000);
