// The local time zone, which the variable `TZ` selects.

import { find, set_local } from "../native/zones.js";
import { unsupported } from "../unsupported.js";

export let localZone = "UTC";

export function findZone(name: string): string | undefined {
  return /^(Etc\/)?(UTC|UCT|GMT|Universal|Zulu)$/i.test(name)
    ? "UTC"
    : find(name);
}

export function setLocalZone(variable?: string): void {
  const zone = findZone(
    variable?.replace(/^:?(\/etc\/localtime$|UTC0$|.*\/zoneinfo\/)?/, "") ||
      "UTC",
  );
  if (!zone)
    throw unsupported(
      `TZ=${variable}`,
      "set it to a name such as Europe/Berlin",
    );
  localZone = zone;
  set_local(zone);
}
