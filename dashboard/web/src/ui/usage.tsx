// The usage of a claim, for its list and its page.
import type { ComponentChildren, JSX } from "preact";
import { bytes } from "../core/format.ts";
import type { Usage } from "../core/usage.ts";
import { Age, Bar } from "./basics.tsx";

export function UsageMeter({ usage }: { usage?: Usage }): JSX.Element {
  if (!usage) return <span class="muted">Unknown</span>;
  if (usage.capacity <= 0) return <>{bytes(usage.bytes)}</>;
  return (
    <span class="meter">
      <Bar parts={[[usage.fullSince ? "bad" : "busy", usage.bytes]]} total={usage.capacity} />
      {bytes(usage.bytes)} of {bytes(usage.capacity)}
      {usage.fullSince && ", full"}
    </span>
  );
}

export function usageEntries(usage: Usage | undefined): [string, ComponentChildren][] {
  const ago = (time?: number): ComponentChildren =>
    time && (
      <>
        <Age since={time} /> ago
      </>
    );
  return [
    ["Used", <UsageMeter key="used" usage={usage} />],
    ["Size limit", usage && (usage.enforced ? "Enforced" : "Not enforced")],
    ["Became full", ago(usage?.fullSince)],
    ["Last refused write", ago(usage?.refusedAt)],
  ];
}
