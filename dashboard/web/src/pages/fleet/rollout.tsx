// One rollout in waves, with the operations that its state and the caller's rights allow.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { request } from "../../client/api.ts";
import { useCan } from "../../client/cluster.ts";
import { count, number } from "../../core/format.ts";
import { apiVersionOf, KINDS, type Resource, withQuery } from "../../core/resources.ts";
import type { Tone } from "../../core/tone.ts";
import { type FleetOperation, type FleetRollout, ROUTES } from "../../protocol.ts";
import { Bar, Button, Facts, Prose, Reference, Status } from "../../ui/basics.tsx";
import { Confirm } from "../../ui/dialog.tsx";
import type { IconName } from "../../ui/icon.tsx";

const AGENT_UPDATE: Resource = {
  group: "dhow.dev",
  version: "v1alpha1",
  plural: "agentupdates",
  kind: "AgentUpdate",
  namespaced: false,
};

/** Failures, and Sites of the current wave, that a card names. */
const NAMED_MAX = 5;

const TONES: Record<string, Tone> = { Halted: "bad", Blocked: "warn", Paused: "warn", Complete: "ok" };

const OPERATIONS: Record<FleetOperation, { verb: string; done: string; icon: IconName; effect: string }> = {
  pause: { verb: "Pause", done: "paused", icon: "pause", effect: "No more nodes start this update until you resume it." },
  resume: { verb: "Resume", done: "resumed", icon: "play", effect: "The rollout continues, despite any failures so far." },
  approve: { verb: "Approve", done: "approved", icon: "check", effect: "The rollout may continue beyond its first wave." },
  undo: { verb: "Undo", done: "undone", icon: "undo", effect: "All Sites go back now, also outside their update windows." },
};

export function Rollout({ rollout, onChange }: { rollout: FleetRollout; onChange(): void }): JSX.Element {
  const { kind, namespace, name, phase, nodes, updated, failed, offline, waves } = rollout;
  const resource = kind === "DaemonSet" ? KINDS.DaemonSet : AGENT_UPDATE;
  const mayUpdate = useCan("update", resource, { namespace, name });
  // The dialog keeps the rollout as the user saw it, so that it cannot approve a later revision.
  const [asked, setAsked] = useState<{ operation: FleetOperation; seen: FleetRollout }>();
  const sites = waves.at(-1) ?? [];
  const notes = [
    ...Object.entries(rollout.failures)
      .filter(([, why]) => !rollout.message.includes(why))
      .slice(0, NAMED_MAX)
      .map(([node, why]) => `${node}: ${why}`),
    ...Object.entries(rollout.skipped).map(([why, amount]) => `${count(amount, "node")} skipped: ${why}`),
  ];
  return (
    <article class="card panel rollout" aria-label={`${kind} ${name}`}>
      <div class="page-head">
        <div class="problem-head">
          <h3>
            <Reference apiVersion={apiVersionOf(resource)} kind={kind} namespace={namespace} name={name} row />
          </h3>
          {namespace && <span class="muted">in {namespace}</span>}
          {rollout.settings && <span class="muted">settings, {rollout.revision}</span>}
          <Status health={{ tone: TONES[phase] ?? "busy", label: phase }} />
        </div>
        <div class="tools">
          {mayUpdate &&
            rollout.operations.map((operation) => (
              <Button key={operation} icon={OPERATIONS[operation].icon} onClick={() => setAsked({ operation, seen: rollout })}>
                {OPERATIONS[operation].verb}
              </Button>
            ))}
        </div>
      </div>
      <Bar
        parts={[
          ["ok", updated],
          ["bad", failed],
          ["idle", offline],
        ]}
        total={nodes}
      />
      <Facts
        entries={[
          ["Target", rollout.target],
          ["Updated", `${number(updated)} of ${count(nodes, "node")}`],
          ["Failed", failed > 0 && number(failed)],
          ["Offline", offline > 0 && number(offline)],
          [`Wave ${waves.length}`, sites.slice(0, NAMED_MAX).join(", ") + (sites.length > NAMED_MAX ? ", …" : "")],
        ]}
      />
      {phase !== "Complete" && (
        <p>
          <Prose text={`Status: ${rollout.message}.`} />
        </p>
      )}
      {notes.map((note) => (
        <p key={note} class="evidence">
          <Prose text={note} />
        </p>
      ))}
      {asked && <Operate {...asked} onChange={onChange} onClose={() => setAsked(undefined)} />}
    </article>
  );
}

function Operate(props: { operation: FleetOperation; seen: FleetRollout; onChange(): void; onClose(): void }): JSX.Element {
  const { operation, seen, onChange, onClose } = props;
  const { kind, namespace, name, revision } = seen;
  const { verb, done, effect } = OPERATIONS[operation];
  const run = async (): Promise<string> => {
    await request(withQuery(ROUTES.fleet, { operation, namespace, name, revision }), { method: "POST" });
    onChange();
    return `Rollout of ${kind} ${name} ${done}`;
  };
  return (
    <Confirm title={`${verb} ${kind} ${name}`} verb={verb} danger={operation === "undo"} run={run} onClose={onClose}>
      <p>{effect}</p>
      {seen.settings && <p>This applies only to these settings, not to the release.</p>}
      <Facts
        entries={[
          ["Current target", seen.target],
          ["Back to revision", operation === "undo" && seen.undoTo],
        ]}
      />
    </Confirm>
  );
}
