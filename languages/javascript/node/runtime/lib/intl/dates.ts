// `Intl.DateTimeFormat` for American English.

import { abbreviation, offset_seconds } from "../native/zones.js";
import { unsupported } from "../unsupported.js";
import {
  checkLocale,
  checkOptions,
  join,
  LOCALE,
  type Part,
} from "./locale.js";
import { findZone, localZone } from "./zone.js";

type Options = Intl.DateTimeFormatOptions;

const MONTHS =
  "January February March April May June July August September October November December".split(
    " ",
  );
const WEEKDAYS =
  "Sunday Monday Tuesday Wednesday Thursday Friday Saturday".split(" ");
const DATE = ["weekday", "year", "month", "day"] as const;
const TIME = ["hour", "minute", "second", "fractionalSecondDigits"] as const;
const NUMERIC = ["numeric", "2-digit"];
const TEXT = ["long", "short", "narrow"];
const STYLES = ["full", "long", "medium", "short"];

const VALUES = {
  weekday: TEXT,
  era: TEXT,
  year: NUMERIC,
  month: [...NUMERIC, ...TEXT],
  day: NUMERIC,
  hour: NUMERIC,
  minute: NUMERIC,
  second: NUMERIC,
  fractionalSecondDigits: [1, 2, 3],
  dayPeriod: [],
  dateStyle: STYLES,
  timeStyle: STYLES,
  hourCycle: ["h11", "h12", "h23", "h24"],
  timeZoneName: ["short", "long", "shortOffset", "longOffset"],
  calendar: ["gregory"],
  numberingSystem: ["latn"],
};

const ALL_DATE: Options = { year: "numeric", month: "numeric", day: "numeric" };
const ALL_TIME: Options = {
  hour: "numeric",
  minute: "2-digit",
  second: "2-digit",
};

const DATE_STYLES: Record<string, Options> = {
  full: { ...ALL_DATE, month: "long", weekday: "long" },
  long: { ...ALL_DATE, month: "long" },
  medium: { ...ALL_DATE, month: "short" },
  short: { ...ALL_DATE, year: "2-digit" },
};

const TIME_STYLES: Record<string, Options> = {
  full: { ...ALL_TIME, timeZoneName: "long" },
  long: { ...ALL_TIME, timeZoneName: "short" },
  medium: ALL_TIME,
  short: { hour: "numeric", minute: "2-digit" },
};

/** The pattern for the initials of the fields. A capital stands for a field, and `N` for a month's name. */
const DATE_PATTERNS: Record<string, string> = {
  "": "",
  w: "W",
  y: "Y",
  m: "M",
  n: "N",
  d: "D",
  wd: "D W",
  ym: "M/Y",
  yn: "N Y",
  md: "M/D",
  nd: "N D",
  ymd: "M/D/Y",
  ynd: "N D, Y",
  wmd: "W, M/D",
  wnd: "W, N D",
  wymd: "W, M/D/Y",
  wynd: "W, N D, Y",
};
const TIME_PATTERNS: Record<string, string> = {
  "": "",
  h: "H",
  m: "I",
  s: "S",
  hm: "H:I",
  ms: "I:S",
  hms: "H:I:S",
  msf: "I:S.F",
  hmsf: "H:I:S.F",
};

const AMERICAN_ZONES: Record<string, string> = {
  A: "Atlantic",
  E: "Eastern",
  C: "Central",
  M: "Mountain",
  P: "Pacific",
  AK: "Alaska",
  H: "Hawaii-Aleutian",
};

export class DateTimeFormat {
  #fields: Options;
  #styles?: Options;
  #zone: string;
  #cycle: string;
  #pattern: string[];

  constructor(locales?: unknown, options: Options = {}) {
    checkLocale(locales);
    checkOptions("DateTimeFormat", options, VALUES);
    const {
      dateStyle,
      timeStyle,
      timeZone = localZone,
      hour12,
      hourCycle = "h12",
    } = options;
    const zone = /^[+-]\d\d:\d\d$/.test(timeZone)
      ? timeZone
      : findZone(`${timeZone}`);
    if (!zone) throw new RangeError(`Invalid time zone specified: ${timeZone}`);
    this.#zone = zone;
    this.#cycle = hour12 === undefined ? hourCycle : hour12 ? "h12" : "h23";
    let fields: Options = pick(options, [
      ...DATE,
      "era",
      ...TIME,
      "timeZoneName",
    ]);
    if (dateStyle || timeStyle) {
      if (Object.keys(fields).length > 0)
        throw new TypeError(
          "dateStyle and timeStyle cannot be used with single fields",
        );
      this.#styles = pick(options, ["dateStyle", "timeStyle"]);
      fields = {
        ...DATE_STYLES[`${dateStyle}`],
        ...TIME_STYLES[`${timeStyle}`],
      };
    } else if (!initials(fields, [...DATE, ...TIME]))
      Object.assign(fields, ALL_DATE);
    if (fields.hour && this.#cycle > "h2") fields.hour = "2-digit";
    const width = initials(fields, TIME).length > 1 ? "2-digit" : "numeric";
    fields.minute &&= width;
    fields.second &&= width;
    this.#fields = fields;
    this.#pattern = pattern(fields, this.#cycle).match(/[A-Z]|[^A-Z]+/g) ?? [];
  }

  get format(): (date?: Date | number) => string {
    return (date) => join(this.formatToParts(date)).replace("\u202f", " ");
  }

  formatToParts(date: Date | number = Date.now()): Part[] {
    const time = new Date(Number(date)).getTime();
    if (Number.isNaN(time)) throw new RangeError("Invalid time value");
    const [, sign, hours, minutes] = /^([+-])(..):(..)/.exec(this.#zone) ?? [];
    const offset = sign
      ? Number(`${sign}60`) * (+hours * 60 + +minutes)
      : offset_seconds(this.#zone, time);
    const local = new Date(time + offset * 1000);
    return this.#pattern.map((symbol) => {
      const [type, value] =
        symbol === "Z"
          ? [
              "timeZoneName",
              zoneName(this.#zone, time, offset, this.#fields.timeZoneName),
            ]
          : field(symbol, local, this.#fields, this.#cycle);
      return { type, value };
    });
  }

  formatRange(): never {
    throw unsupported("Intl.DateTimeFormat's formatRange");
  }

  resolvedOptions(): object {
    return {
      locale: LOCALE,
      calendar: "gregory",
      numberingSystem: "latn",
      timeZone: this.#zone,
      ...(this.#fields.hour && {
        hourCycle: this.#cycle,
        hour12: this.#cycle < "h2",
      }),
      ...(this.#styles ?? this.#fields),
    };
  }
}

/** Implements `toLocaleString`, `toLocaleDateString` and `toLocaleTimeString`. */
export function formatDate(
  date: Date,
  kind: "" | "Date" | "Time",
  locales: unknown,
  options: Options = {},
): string {
  if (Number.isNaN(date.getTime())) return "Invalid Date";
  const given =
    options.dateStyle ||
    options.timeStyle ||
    initials(options, { Date: DATE, Time: TIME, "": [...DATE, ...TIME] }[kind]);
  const defaults = given
    ? {}
    : { ...(kind !== "Time" && ALL_DATE), ...(kind !== "Date" && ALL_TIME) };
  return new DateTimeFormat(locales, { ...options, ...defaults }).format(date);
}

function pick(options: Options, names: readonly (keyof Options)[]): Options {
  return Object.fromEntries(
    names.filter((name) => options[name]).map((name) => [name, options[name]]),
  );
}

function initials(options: Options, names: readonly (keyof Options)[]): string {
  return names.map((name) => (options[name] ? name[0] : "")).join("");
}

function pattern(fields: Options, cycle: string): string {
  let date =
    DATE_PATTERNS[
      initials(fields, DATE).replace(
        "m",
        TEXT.includes(`${fields.month}`) ? "n" : "m",
      )
    ];
  let time = TIME_PATTERNS[initials(fields, TIME)];
  if (date === undefined || time === undefined || (fields.era && !fields.year))
    throw unsupported(
      `Intl.DateTimeFormat with only ${Object.keys(fields).join(", ")}`,
    );
  if (fields.era) date += " E";
  if (fields.hour && cycle < "h2") time += "\u202fP";
  if (fields.timeZoneName) time += time ? " Z" : "Z";
  if (!date || !time) return date || time;
  if (date === "W" && fields.hour && fields.minute && !fields.timeZoneName)
    return `W ${time}`;
  return date + (fields.month === "long" ? " at " : ", ") + time;
}

function field(
  symbol: string,
  local: Date,
  fields: Options,
  cycle: string,
): [string, string] {
  const number = (type: keyof Options, value: number): [string, string] => [
    type,
    fields[type] === "2-digit" ? two(value) : `${value}`,
  ];
  const name = (
    type: keyof Options,
    long: string,
    short = long.slice(0, 3),
  ): [string, string] => [type, { long, short }[`${fields[type]}`] ?? long[0]];
  const [year, hour] = [local.getUTCFullYear(), local.getUTCHours()];
  switch (symbol) {
    case "W":
      return name("weekday", WEEKDAYS[local.getUTCDay()]);
    case "N":
      return name("month", MONTHS[local.getUTCMonth()]);
    case "E":
      return year > 0
        ? name("era", "Anno Domini", "AD")
        : name("era", "Before Christ", "BC");
    case "Y":
      return number("year", year > 0 ? year : 1 - year);
    case "M":
      return number("month", local.getUTCMonth() + 1);
    case "D":
      return number("day", local.getUTCDate());
    case "H":
      return number(
        "hour",
        { h11: hour % 12, h12: hour % 12 || 12, h24: hour || 24 }[cycle] ??
          hour,
      );
    case "I":
      return number("minute", local.getUTCMinutes());
    case "S":
      return number("second", local.getUTCSeconds());
    case "F":
      return [
        "fractionalSecond",
        `${local.getUTCMilliseconds()}`
          .padStart(3, "0")
          .slice(0, fields.fractionalSecondDigits),
      ];
    case "P":
      return ["dayPeriod", hour < 12 ? "AM" : "PM"];
    default:
      return ["literal", symbol];
  }
}

function zoneName(
  zone: string,
  time: number,
  offset: number,
  style?: string,
): string {
  if (style === "short" || style === "long") {
    const short = abbreviation(zone, time) ?? "";
    // Other countries use the same letters.
    const [, region, season] =
      (offset < 0 &&
        !/Havana|Cuba/.test(zone) &&
        /^(AK|[AECMPH])([SD])T$/.exec(short)) ||
      [];
    const long = region
      ? `${AMERICAN_ZONES[region]} ${season === "S" ? "Standard" : "Daylight"} Time`
      : { UTC: "Coordinated Universal Time", GMT: "Greenwich Mean Time" }[
          short
        ];
    if (long) return style === "long" ? long : short;
    if (style === "long")
      throw unsupported(
        `The long name of the time zone ${zone}`,
        'use `timeZoneName: "longOffset"`',
      );
  }
  const size = Math.abs(offset);
  const [hours, minutes, seconds] = [
    Math.floor(size / 3600),
    Math.floor(size / 60) % 60,
    size % 60,
  ];
  const rest = `:${two(minutes)}${seconds ? `:${two(seconds)}` : ""}`;
  return `GMT${offset < 0 ? "-" : "+"}${style === "longOffset" ? two(hours) + rest : hours + (rest === ":00" ? "" : rest)}`;
}

function two(value: number): string {
  return `0${value}`.slice(-2);
}
