// The colors of a status, and its label.

export type Tone = "bad" | "warn" | "busy" | "ok" | "idle";

/** The tones from the most to the least urgent. */
export const TONES: Tone[] = ["bad", "warn", "busy", "ok", "idle"];

export interface Health {
  tone: Tone;
  label: string;
}

/** Classifies a word of a table's Status column. Unknown words have no tone. */
export function statusTone(status: string): Tone | undefined {
  if (/^(Running|Ready|Active|Bound|Available|Approved,Issued)$/.test(status)) return "ok";
  if (/^(Completed?|Succeeded|Terminating|Suspended|Released|Normal)$/.test(status)) return "idle";
  if (/^(ContainerCreating|PodInitializing|Init:\d+\/\d+)$/.test(status)) return "busy";
  if (/^(Pending|SchedulingGated|Warning|Ready,SchedulingDisabled)$/.test(status)) return "warn";
  return /Err|BackOff|Fail|OOM|Evicted|Invalid|NotReady|Unknown|Lost|Exceeded|ExitCode|Signal|OutOf/.test(status)
    ? "bad"
    : undefined;
}
