// A binary heap whose entries can move and leave.

export interface Entry {
  _due: number;
  /** Orders entries that are due at the same time. */
  _sequence: number;
  /** It is -1 outside the heap. */
  _position: number;
}

export class Heap<T extends Entry> {
  #entries: T[] = [];
  #sequence = 0;

  get first(): T | undefined {
    return this.#entries[0];
  }

  /** Adds or moves an entry. */
  set(entry: T, due: number): void {
    entry._due = due;
    entry._sequence = this.#sequence++;
    this.#sift(
      entry,
      entry._position < 0 ? this.#entries.push(entry) - 1 : entry._position,
    );
  }

  delete(entry: T): void {
    if (entry._position < 0) return;
    const last = this.#entries.pop() as T;
    if (last !== entry) this.#sift(last, entry._position);
    entry._position = -1;
  }

  #sift(entry: T, hole: number): void {
    const entries = this.#entries;
    for (;;) {
      let next = (hole - 1) >> 1;
      if (hole === 0 || !isBefore(entry, entries[next])) {
        next = 2 * hole + 1;
        if (
          next + 1 < entries.length &&
          isBefore(entries[next + 1], entries[next])
        )
          next++;
        if (next >= entries.length || !isBefore(entries[next], entry)) break;
      }
      entries[hole] = entries[next];
      entries[hole]._position = hole;
      hole = next;
    }
    entries[hole] = entry;
    entry._position = hole;
  }
}

function isBefore(a: Entry, b: Entry): boolean {
  return a._due < b._due || (a._due === b._due && a._sequence < b._sequence);
}
