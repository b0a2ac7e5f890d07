// The functions that `edits/process.mjs` makes `process` call.

import { setLocalZone } from "../intl/zone.js";

export { policy, uncaught, unhandled } from "../process/exit.js";
export { nextTick } from "../process/ticks.js";

export function isSilenced(
  { name, code }: Error & { code?: string },
  areAllSilenced: boolean,
  hasOption: (option: string) => boolean,
): boolean {
  return (
    areAllSilenced ||
    [name, code].some((it) => hasOption(`--disable-warning=${it}`))
  );
}

/** A deleted variable has no value. */
export function noteVariable(name: string, value?: string): void {
  if (name === "TZ") setLocalZone(value);
}
