// Splits a script into steps and words, as far as that is possible without a shell.

import { mark } from "./variables.mjs";

/**
 * @typedef {object} Step
 * @property {string} text
 * @property {string[]} words
 * @property {string} [obstacle] The first part that only a shell can evaluate.
 */

const TOKEN =
  /&&|\|\||2>&1|[;\n|&<>()]|(?:'[^']*'|"(?:\\.|[^"\\])*"|\\.|[^\s;|&<>()])+/g;
const PART = /'([^']*)'|"((?:\\.|[^"\\])*)"|\\(.)/g;

/** An assignment that keeps the container's value, as every variable of an image does. */
const KEPT = /^(\w+)="?\$(?:\1|\{\1(?::?[-=]([^$`}]*))?\})"?$/;

/** A last pipe that only makes the log easier to read. */
const FORMATTER =
  /\s\|\s*(npx )?(\S*\/)?(bunyan|pino-colada|pino-pretty)\b[^;&|]*$/;

/**
 * @param {string} script
 * @returns {Step[]}
 */
export function parse(script) {
  /** @type {Step[]} */
  const steps = [{ text: "", words: [] }];
  let start = 0;
  for (const { 0: token, index } of script
    .replace(FORMATTER, "")
    .matchAll(TOKEN)) {
    const [step, end] = [steps[steps.length - 1], index + token.length];
    if (["&&", ";", "\n"].includes(token)) {
      steps.push({ text: "", words: [] });
      start = end;
      continue;
    }
    step.text = script.slice(start, end).trim();
    const kept = KEPT.exec(token);
    if (kept?.[2] !== undefined)
      step.words.push(`${kept[1]}=${unquote(kept[2])}`);
    if (kept || token === "2>&1") continue;
    const expanded = mark(token).replace(
      PART,
      (_, _single, double = "") => `_${double.replace(/\\./g, "")}`,
    );
    if (/^[|&<>()]|[$`]/.test(expanded)) step.obstacle ??= token;
    step.words.push(unquote(mark(token)));
  }
  return steps.filter((step) => step.words.length > 0);
}

/**
 * @param {string} token
 * @returns {string}
 */
function unquote(token) {
  return token.replace(
    PART,
    (_, single, double, escaped) =>
      single ?? escaped ?? double.replace(/\\([$`"\\])/g, "$1"),
  );
}

/**
 * @param {string[]} words
 * @returns {string}
 */
export function quote(words) {
  return words
    .map((word) =>
      /^[\w@%+=:,./-]+$/.test(word)
        ? word
        : `'${word.replaceAll("'", "'\\''")}'`,
    )
    .join(" ");
}

/**
 * Splits the options before the first other word into names and values.
 * @param {string[]} words
 * @param {string} valued The options that take a value, separated by spaces.
 * @returns {{options: [string, string?][], rest: string[]}}
 */
export function leadingOptions(words, valued) {
  /** @type {[string, string?][]} */
  const options = [];
  const rest = [...words];
  while (rest[0]?.startsWith("-")) {
    const [name, value] = String(rest.shift()).split(/=(.*)/s);
    if (name === "--") break;
    options.push([
      name,
      value ?? (valued.split(" ").includes(name) ? rest.shift() : undefined),
    ]);
  }
  return { options, rest };
}
