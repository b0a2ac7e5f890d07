// The programs of a Pod: their interfaces, their compile state and their last failure.
import type { JSX } from "preact";
import { usePoll } from "../../client/cluster.ts";
import { bytes, sentence, shortImage, visible } from "../../core/format.ts";
import { parseFrame } from "../../core/frames.ts";
import { withQuery } from "../../core/resources.ts";
import type { Health } from "../../core/tone.ts";
import { type ContainerProgram, type Program, type Programs as Response, ROUTES } from "../../protocol.ts";
import { Age, Facts, Notice, Pending, Section, Status } from "../../ui/basics.tsx";

const COMPILE: Record<ContainerProgram["compile"]["state"], Health> = {
  queued: { tone: "busy", label: "Waiting to compile" },
  compiling: { tone: "busy", label: "Compiling" },
  compiled: { tone: "ok", label: "Compiled" },
  failed: { tone: "bad", label: "Compilation failed" },
  unknown: { tone: "idle", label: "Not compiled yet" },
};
const ENTRIES = { Http: "HTTP handler", Events: "Event handler", Command: "Command" };

export function Programs({ namespace, pod }: { namespace: string; pod: string }): JSX.Element {
  const { value, error } = usePoll<Response>(withQuery(ROUTES.programs, { namespace, pod }), 3000);
  if (!value) return <Pending error={error} />;
  return (
    <>
      {value.containers.map(({ container, image, programs, error: unreadable, compile, lastFailure, faultError }) => (
        <Section key={container} title={`Container ${container}`} aside={<Status health={COMPILE[compile.state]} />}>
          {compile.state === "failed" ? (
            <Notice tone="bad" text={compile.message} />
          ) : (
            compile.message && <p class="muted">{visible(sentence(compile.message))}</p>
          )}
          <Notice tone="warn" text={unreadable && `The image cannot be inspected: ${sentence(unreadable)}`} />
          <Notice tone="idle" text={faultError && `Failed requests could not be checked: ${sentence(faultError)}`} />
          {lastFailure && <Failure failure={lastFailure} />}
          {programs.map((program, index) => (
            <ProgramFacts key={index} program={program} image={image} />
          ))}
        </Section>
      ))}
    </>
  );
}

function Failure({
  failure: { reason, exitCode, time, message, stack },
}: {
  failure: NonNullable<ContainerProgram["lastFailure"]>;
}): JSX.Element {
  return (
    <div class="card panel">
      <div class="section-head">
        <h3>{stack.length > 0 ? "Last trap" : "Last failure"}</h3>
        <span class="muted">
          {visible(reason)}
          {exitCode === undefined ? " in a handler" : `, exit code ${exitCode}`}
          {time && (
            <>
              , <Age since={time} /> ago
            </>
          )}
        </span>
      </div>
      {message && <pre class="output">{visible(message.split("\nwasm backtrace:")[0] ?? "")}</pre>}
      {stack.length > 0 && (
        <ol class="stack" start={0} aria-label="Stack trace">
          {stack.map(parseFrame).map(({ name, location, own }, index) => (
            <li key={index} class={own ? "own" : "muted"}>
              {visible(name)} {location && <span class="muted">at {visible(location)}</span>}
            </li>
          ))}
        </ol>
      )}
    </div>
  );
}

function ProgramFacts({ program, image }: { program: Program; image: string }): JSX.Element {
  const imports = [...new Set([...program.missing, ...program.ofDevices, ...program.imports])];
  const note = (name: string): Health | undefined => {
    if (program.missing.includes(name)) return { tone: "bad", label: "No node provides it" };
    return program.ofDevices.includes(name) ? { tone: "warn", label: "From another container or a device" } : undefined;
  };
  return (
    <>
      <div class="card panel">
        <Facts
          entries={[
            ["Image", shortImage(image)],
            ["Type", `${program.entry ? ENTRIES[program.entry] : "Library"} (${program.kind})`],
            ["Size", bytes(program.size)],
            ["Initial memory", bytes(program.memoryMin)],
            ["Debug information", program.hasDwarf ? "Names and lines" : program.hasNames ? "Function names" : "None"],
            ["Routes", program.routes?.join(", ")],
          ]}
        />
        <Facts entries={[["Built with", program.producers.map((entry) => entry.replace(/^[\w-]+: /, "")).join(", ")]]} />
      </div>
      <div class="columns">
        <Interfaces title="Imports" names={imports} note={note} />
        <Interfaces title="Exports" names={program.exports} />
      </div>
    </>
  );
}

function Interfaces({
  title,
  names,
  note,
}: {
  title: string;
  names: string[];
  note?(name: string): Health | undefined;
}): JSX.Element {
  return (
    <div class="card panel">
      <h3>
        {title} <span class="muted">{names.length}</span>
      </h3>
      <ul class="interfaces" aria-label={title}>
        {names.map((name) => {
          const health = note?.(name);
          return (
            <li key={name}>
              <span>{visible(name)}</span> {health && <Status health={health} />}
            </li>
          );
        })}
      </ul>
    </div>
  );
}
