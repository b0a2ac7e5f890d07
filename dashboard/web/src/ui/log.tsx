// The view of a log. It follows the end, and holds still while the user reads further up.
import { Component, type JSX } from "preact";
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { type Log, useSurroundings } from "../client/logs.ts";
import { count } from "../core/format.ts";
import { type Line, splitMatches } from "../core/logs.ts";
import { Button, Empty, Notice, type Parent, Pending, Select } from "./basics.tsx";
import { Dialog } from "./dialog.tsx";

/** The lines that are rendered at first, and added by "Show earlier lines". */
const PAGE_LINES = 500;
const SOURCE_COLORS = 6;
const TIME = new Intl.DateTimeFormat([], {
  month: "short",
  day: "2-digit",
  hour: "2-digit",
  minute: "2-digit",
  second: "2-digit",
  hourCycle: "h23",
});
const CONTEXTS = ["10", "30", "100"].map((lines): [string, string] => [lines, `${lines} lines on each side`]);

interface RowProps {
  line: Line;
  query: string;
  source: string;
  current?: boolean;
  onContext?(line: Line): void;
}

class Row extends Component<RowProps> {
  shouldComponentUpdate({ line, query, source }: RowProps): boolean {
    return line !== this.props.line || query !== this.props.query || source !== this.props.source;
  }

  render({ line, query, source, current, onContext }: RowProps): JSX.Element {
    const color = [...source].reduce((sum, character) => (sum * 31 + character.charCodeAt(0)) % 9973, 0) % SOURCE_COLORS;
    const time = Date.parse(line.time);
    return (
      <div class="line" aria-current={current}>
        <time title={line.time}>{Number.isNaN(time) ? "" : TIME.format(time)} </time>
        {source && (
          <span
            class={`source c${color}`}
            title={`${line.namespace ? `${line.namespace}/` : ""}${line.pod}, container ${line.container}`}
          >
            <bdi>{source} </bdi>
          </span>
        )}
        <span class="text">
          {splitMatches(line.text, query).map((part, index) => (index % 2 ? <mark key={index}>{part}</mark> : part))}
        </span>
        {line.node && onContext && (
          <button type="button" onClick={() => onContext(line)}>
            Context
          </button>
        )}
      </div>
    );
  }
}

/** The lines that a container wrote around a result of a search. */
function Surroundings({ line, query, onClose }: { line: Line; query: string; onClose(): void }): JSX.Element {
  const [context, setContext] = useState("10");
  const { value, error } = useSurroundings(line, context);
  const scroller = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    scroller.current?.querySelector("[aria-current=true]")?.scrollIntoView({ block: "center" });
  }, [value]);
  const title = `Log of ${line.pod}/${line.container}`;
  return (
    <Dialog title={title} look="wide" onClose={onClose}>
      <form>
        <h2>{title}</h2>
        <Notice tone="warn" text={value?.notice || (value?.lines.length === 0 ? "The node no longer has these lines." : "")} />
        <div class="log card" role="log" aria-label="Context" tabIndex={0} ref={scroller}>
          {value?.lines.map((other) => (
            <Row key={other.id} line={other} query={query} source="" current={other.id === line.id} />
          )) ?? <Pending error={error} />}
        </div>
        <div class="tools">
          <Select label="Lines" value={context} options={CONTEXTS} onChange={setContext} />
          <Button onClick={onClose}>Close</Button>
        </div>
      </form>
    </Dialog>
  );
}

interface Props extends Parent {
  log: Log;
  /** Only lines with this text are shown. */
  query: string;
  /** The name of a downloaded file. */
  name: string;
  source(line: Line): string;
  /** Explains an empty log. */
  hint: string;
}

/** `children` are the controls that select the log. */
export function LogView({ log, query, name, source, hint, children }: Props): JSX.Element {
  const [heldAt, setHeldAt] = useState<Line[]>();
  const [opened, setOpened] = useState<Line>();
  const [pages, setPages] = useState(1);
  const scroller = useRef<HTMLDivElement>(null);
  /** The distance from the end to restore once earlier lines have been added. */
  const anchor = useRef<number | undefined>(undefined);
  const held = log.started ? heldAt : undefined;
  const lines = useMemo(() => {
    const all = held ? log.lines.filter(({ id }) => id < (held[0]?.id ?? "")).concat(held) : log.lines;
    const text = query.toLowerCase();
    return text ? all.filter((line) => line.text.toLowerCase().includes(text)) : all;
  }, [log.lines, held, query]);
  const shown = lines.slice(-pages * PAGE_LINES);
  const firstId = shown[0]?.id;
  // The position is restored when the first line changes.
  useLayoutEffect(() => {
    const element = scroller.current;
    if (element && anchor.current !== undefined) element.scrollTop = element.scrollHeight - anchor.current;
    anchor.current = undefined;
  }, [firstId]);
  useLayoutEffect(() => {
    if (!log.started) setHeldAt(undefined);
    if (!held) scroller.current?.scrollTo(0, scroller.current.scrollHeight);
  });
  const earlier = (): void => {
    anchor.current = scroller.current ? scroller.current.scrollHeight - scroller.current.scrollTop : undefined;
    setHeldAt(held ?? log.lines);
    setPages(pages + 1);
    if (lines.length < (pages + 1) * PAGE_LINES) log.older?.();
  };
  const onScroll = ({ scrollHeight, scrollTop, clientHeight }: HTMLElement): void => {
    const below = scrollHeight - scrollTop - clientHeight;
    if (!held && below > 40) setHeldAt(log.lines);
    if (held && below < 2) setHeldAt(undefined);
  };
  const download = (): void => {
    const href = URL.createObjectURL(new Blob(lines.map((line) => `${line.time} ${line.pod}/${line.container} ${line.text}\n`)));
    Object.assign(document.createElement("a"), { href, download: `${name}.log` }).click();
    URL.revokeObjectURL(href);
  };
  const newer = held ? log.lines.filter(({ id }) => id > (held.at(-1)?.id ?? "")).length : 0;
  return (
    <>
      <div class="tools toolbar">
        {children}
        <span class="muted spacer">
          {count(lines.length, "line")}
          {newer > 0 && `, ${newer} newer`}
        </span>
        <Button icon="follow" pressed={!held} onClick={() => setHeldAt(held ? undefined : log.lines)}>
          Follow
        </Button>
        <Button icon="download" label="Download these lines" disabled={lines.length === 0} onClick={download} />
      </div>
      <Notice tone="idle" text={log.notice} />
      <Notice tone="warn" text={log.started ? log.error?.message : undefined} />
      <div
        class="log card"
        role="log"
        aria-label="Log"
        aria-live="off"
        tabIndex={0}
        ref={scroller}
        onScroll={(event) => onScroll(event.currentTarget)}
      >
        {!log.started && <Pending error={log.error} />}
        {log.started && lines.length === 0 && (
          <Empty icon="logs" title={query ? "No lines match" : "No output"}>
            <p>{hint}</p>
          </Empty>
        )}
        {(lines.length > shown.length || log.older) && <Button onClick={earlier}>Show earlier lines</Button>}
        {shown.map((line) => (
          <Row key={line.id} line={line} query={query} source={source(line)} onContext={setOpened} />
        ))}
      </div>
      {opened && <Surroundings line={opened} query={query} onClose={() => setOpened(undefined)} />}
    </>
  );
}
