// Stands for Node's pool of threads.

let last: Promise<unknown> = Promise.resolve();

/** Runs one job in each turn of the event loop, so that many logins do not hold up the other requests. */
export function enqueue<T>(job: () => T): Promise<T> {
  const result = last
    .then(() => new Promise((resolve) => setImmediate(resolve)))
    .then(job);
  last = result.catch(() => {});
  return result;
}

export type Callback<T> = (error: unknown, value?: T) => void;

/** An error of the callback is an uncaught exception, and not a rejection. */
export function report<T>(
  result: Promise<T>,
  callback: Callback<T>,
  noError?: null,
): void {
  result.then(
    (value) => process.nextTick(callback, noError, value),
    (error) => process.nextTick(callback, error),
  );
}
