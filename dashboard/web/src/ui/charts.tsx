// Charts of the last hour.
import type { JSX } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import type uPlot from "uplot";
import { useCell } from "../client/cell.ts";
import { usePoll } from "../client/cluster.ts";
import { loadStyles, useLoad } from "../client/load.ts";
import { bytes, cores, number } from "../core/format.ts";
import { knownRequests } from "../core/outcomes.ts";
import { type Query, withQuery } from "../core/resources.ts";
import { type History, ROUTES } from "../protocol.ts";
import { Notice, Pending } from "./basics.tsx";
import { dark } from "./theme.ts";

const HEIGHT_PX = 140;
/** The shortest time that a chart spans, so that the first samples do not fill its width. */
const SPAN_SECONDS_MIN = 120;

type Values = (number | null)[];

export function Charts({ query }: { query: Query }): JSX.Element {
  const { value: history, error } = usePoll<History>(withQuery(ROUTES.history, query), 3000);
  if (!history && error) return <Pending error={error} />;
  const { times = [], cpu = [], memory = [], requests = [], errors = [], unmeasured = [], notice } = history ?? {};
  return (
    <>
      <Notice tone="idle" text={notice} />
      <div class="charts">
        <Chart title="CPU" times={times} values={cpu} format={millicores} />
        <Chart title="Memory" times={times} values={memory} format={bytes} />
        <Chart
          title={unmeasured.at(-1) ? "Measured requests" : "Requests"}
          times={times}
          values={knownRequests({ requests, unmeasured })}
          failed={errors}
          format={perSecond}
        />
      </div>
    </>
  );
}

export function millicores(value: number): string {
  return cores(value / 1000);
}

export function perSecond(value: number): string {
  return `${number(value)}/s`;
}

interface ChartProps {
  title: string;
  times: number[];
  values: Values;
  failed?: Values;
  format(value: number): string;
}

function Chart({ title, times, values, failed, format }: ChartProps): JSX.Element {
  const drawable = values.filter((value) => value !== null).length > 1;
  const { value: library } = useLoad(drawable ? "plot" : undefined, () =>
    Promise.all([import("../vendor/plot.ts"), loadStyles("plot")]),
  );
  const parent = useRef<HTMLDivElement>(null);
  const hover = useRef<HTMLSpanElement>(null);
  const plot = useRef<uPlot | undefined>(undefined);
  const isDark = useCell(dark);
  const Plot = library?.[0].Plot;
  // The canvas takes its colors from the theme.
  useLayoutEffect(() => {
    const element = parent.current;
    if (!Plot || !element) return;
    const show = (text: string): void => hover.current?.replaceChildren(text);
    const chart = new Plot(chartOptions(element, format, show), [[], [], []], element);
    const observer = new ResizeObserver(() => chart.setSize({ width: element.clientWidth, height: HEIGHT_PX }));
    observer.observe(element);
    plot.current = chart;
    return () => {
      observer.disconnect();
      chart.destroy();
      plot.current = undefined;
    };
  }, [Plot, format, isDark]);
  useLayoutEffect(() => {
    plot.current?.setData([times.map((time) => time / 1000), values, failed?.some(Boolean) ? failed : values.map(() => null)]);
  });
  const [last, lastFailed] = [values.at(-1), failed?.at(-1)];
  const peak = Math.max(0, ...values.map((value) => value ?? 0));
  return (
    <figure class="card chart">
      <figcaption>
        <span class="muted">{title}</span>
        <span class="muted hover" ref={hover} />
        <strong>
          {typeof last === "number" ? format(last) : last === null ? "Unknown" : "–"}
          {!!lastFailed && <small class="bad"> {format(lastFailed)} failed</small>}
        </strong>
      </figcaption>
      <div ref={parent} class="plot" role="img" aria-label={`${title} over time, with a peak of ${format(peak)}`} />
      {!drawable && <p class="muted">{times.length > 2 ? "No data" : "No samples yet"}</p>}
    </figure>
  );
}

function chartOptions(element: HTMLElement, format: (value: number) => string, show: (text: string) => void): uPlot.Options {
  const style = getComputedStyle(element);
  const axis = { stroke: style.color, font: `11px ${style.fontFamily}`, ticks: { show: false } };
  const time = (seconds: number, precise: boolean): string =>
    new Date(seconds * 1000).toLocaleTimeString([], {
      hour: "2-digit",
      minute: "2-digit",
      second: precise ? "2-digit" : undefined,
      hourCycle: "h23",
    });
  const line = (color: string): uPlot.Series => ({ stroke: color, fill: `${color}22`, width: 1.5, points: { show: false } });
  const binary = Array.from({ length: 44 }, (_, power) => 2 ** power);
  return {
    width: element.clientWidth,
    height: HEIGHT_PX,
    padding: [8, 14, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false } },
    scales: {
      x: { range: (_, min, max) => [Math.min(min, max - SPAN_SECONDS_MIN), max] },
      y: { range: (_, _min, max) => [0, (max || 1) * 1.15] },
    },
    axes: [
      {
        ...axis,
        size: 24,
        space: 60,
        incrs: [60, 120, 300, 600, 900, 1800],
        grid: { show: false },
        values: (_, ticks) => ticks.map((tick) => time(tick, false)),
      },
      {
        ...axis,
        size: 62,
        space: 30,
        ...(format === bytes ? { incrs: binary } : {}),
        grid: { stroke: style.borderColor, width: 1 },
        values: (_, ticks) => ticks.map(format),
      },
    ],
    series: [{}, line("#4f7cf5"), line("#e5484d")],
    hooks: {
      setCursor: [
        ({ cursor: { idx }, data }) => {
          const [at, value] = [data[0][idx ?? -1], data[1]?.[idx ?? -1]];
          show(at && typeof value === "number" ? `${format(value)} at ${time(at, true)}` : "");
        },
      ],
    },
  };
}
