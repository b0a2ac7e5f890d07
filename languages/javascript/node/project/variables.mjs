// The variables in a script, such as `$PORT`, whose values only the container knows.
//
// A word carries each one as a mark in characters for private use, which quoting and splitting leave alone. A mark has
// four fields: whether the variable was quoted, its name, its operator, and its default.

const VARIABLE =
  /\\.|\$([a-z_]\w*)|\$\{([a-z_]\w*)(?:(:?[-=])([^$`'"\\}]*))?\}/gi;

/** The module in the image that gives the program its arguments and variables. */
export const PRELOAD = ".dhow-start.cjs";

/**
 * Marks the variables in a word that still has its quotes.
 * @param {string} token
 * @returns {string}
 */
export function mark(token) {
  return token.replace(/"(?:\\.|[^"\\])*"|'[^']*'|(?:\\.|[^"'\\])+/g, (part) =>
    part[0] === "'"
      ? part
      : part.replace(
          VARIABLE,
          (all, plain, name = plain, operator = "", fallback = "") =>
            name
              ? `\ue000${[part[0] === '"' ? "quoted" : "", name, operator, fallback].join("\ue001")}\ue002`
              : all,
        ),
  );
}

/** @type {(word: string) => boolean} */
export const hasVariable = (word) => word.includes("\ue000");

/** @type {(text: string) => string} */
export const unmark = (text) =>
  text.replace(
    /\ue000\w*(.*?)\ue002/g,
    (_, fields) => `\${${fields.replaceAll("\ue001", "")}}`,
  );

/**
 * The preloaded module contains this function's text, so it must use nothing else of this file.
 * @param {string} word
 * @returns {string}
 */
export function substitute(word) {
  return word.replace(/\ue000(.*?)\ue002/g, (_, fields) => {
    const [, name, operator, fallback] = fields.split("\ue001");
    return operator[0] === ":"
      ? process.env[name] || fallback
      : (process.env[name] ?? fallback);
  });
}

/**
 * Moves the working directory, and whatever has a variable, from a program into the text of a module that runs before it.
 * @param {import("./start.mjs").Program} program
 * @returns {{program: import("./start.mjs").Program, preload?: string}}
 */
export function defer(program) {
  const all = Object.entries(program.env);
  const late = all.filter(([, value]) => hasVariable(value));
  if (late.length === 0 && !program.args.some(hasVariable) && !program.folder)
    return { program };
  /** @type {(word: string) => string} */
  const value = (word) => `substitute(${JSON.stringify(word)})`;
  // A shell splits a variable without quotes into words, of which there may be none.
  const args = program.args.map((word) =>
    /^\ue000\ue001[^\ue002]*\ue002$/.test(word)
      ? `...${value(word)}.match(/\\S+/g) ?? []`
      : value(word),
  );
  const lines = [
    substitute,
    `process.argv.push(${args});`,
    ...late.map(([name, word]) => `process.env.${name} = ${value(word)};`),
    ...(program.folder
      ? [`process.chdir(${JSON.stringify(program.folder)});`]
      : []),
  ];
  const env = Object.fromEntries(all.filter((it) => !late.includes(it)));
  return {
    program: {
      ...program,
      options: [["-r", `./${PRELOAD}`], ...program.options],
      args: [],
      env,
    },
    preload: lines.join("\n"),
  };
}
