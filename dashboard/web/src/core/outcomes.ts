// What is known about the success of traffic. Traffic that was not measured is neither zero nor good.
import type { History, TrafficEdge } from "../protocol.ts";
import { percent } from "./format.ts";
import type { Health } from "./tone.ts";

export const DENIED: Health = { tone: "bad", label: "Denied" };
/** The share of failures that the diagnosis calls an error. */
const FAILING_SHARE = 0.5;
/** The share of abandoned requests from which an edge is not known to work. */
const ABANDONED_SHARE = 0.1;

export function edgeHealth({
  denied,
  errors = 0,
  requests = 0,
  abandoned = 0,
  connections,
  bytes,
  proxyErrors,
}: TrafficEdge): Health {
  if (denied.some(({ recent }) => recent > 0)) return DENIED;
  // Such an edge has only the failed requests of its route, so it has no share.
  if (proxyErrors) return { tone: "warn", label: "Proxy errors" };
  const abandonedShare = abandoned / (requests + abandoned);
  const left = abandonedShare >= ABANDONED_SHARE && `${percent(abandonedShare)} abandoned`;
  if (errors > 0) {
    const share = Math.min(1, errors / requests);
    return { tone: share >= FAILING_SHARE ? "bad" : "warn", label: `${percent(share)} errors${left ? `, ${left}` : ""}` };
  }
  if (left) return { tone: "busy", label: left };
  if (requests > 0) return { tone: "ok", label: "Active" };
  if (connections + bytes > 0) return { tone: "busy", label: "Errors unknown" };
  return { tone: "idle", label: denied.length > 0 ? "Denied earlier" : "Idle" };
}

/** Returns the request rates, with a gap where all traffic was of another kind. */
export function knownRequests({ requests, unmeasured }: Pick<History, "requests" | "unmeasured">): History["requests"] {
  return requests.map((rate, at) => (rate === 0 && unmeasured[at] ? null : rate));
}
