// An edit of a published source. It renames, deletes, or inserts a call or an import. Our logic is in `engine`, `lib`
// and `skeleton`, where compilers and linters read it.

/**
 * @typedef {object} Edit
 * @property {string} reason
 * @property {string} [test] The case in `tests/node/cases` that fails without it.
 * @property {string} file The crate's name, and the path in it.
 * @property {Replacement[]} replace Each pattern must match once, or at least once with the flag `g`.
 */

/** @typedef {[string | RegExp, string]} Replacement */

/** The characters that one replacement may insert, without its strings. That is an import and a call or two. */
const INSERTED_MAX = 160;

const STRING = /"[^"\n]*"|'[^'\n]*'/g;

/** A branch, a loop or the start of a function, in JavaScript, Rust or C. */
const LOGIC =
  /(?<!\.)\b(?:catch|case|class|else|fn|for|function|if|loop|match|switch|while)\b|=>|&&|\|\||\?|\)\s*\{/;

/**
 * Returns the replacement that gives a module in JavaScript the exports of `lib/hooks/NAME.ts` as `dhow`.
 * @param {string} name
 * @returns {Replacement}
 */
export function hooks(name) {
  return [
    /^/,
    `import * as dhow from "__wasm_rquickjs_builtin/dhow/hooks/${name}";`,
  ];
}

/**
 * Throws if an edit inserts logic.
 * @param {Edit} edit
 */
export function check({ file, replace }) {
  for (const [, inserted] of replace) {
    const code = inserted.replaceAll("$&", "").replace(STRING, "");
    if (LOGIC.test(code) || code.length > INSERTED_MAX)
      throw new Error(
        `an edit of ${file} holds logic: ${inserted}\nhint: move it into a function in \`engine\`, \`lib/hooks\` or \`skeleton\`, and insert a call`,
      );
  }
}

/**
 * @param {string} text
 * @param {Edit} edit
 * @returns {string}
 */
export function apply(text, { file, reason, replace }) {
  return replace.reduce((text, [old, replacement]) => {
    const count =
      typeof old === "string"
        ? text.split(old).length - 1
        : old.global
          ? Number(text.search(old) >= 0)
          : [...text.matchAll(new RegExp(old, `${old.flags}g`))].length;
    if (count !== 1)
      throw new Error(
        `an edit of ${file} matches ${count} times: ${old}\nnote: ${reason}`,
      );
    return text.replace(old, replacement);
  }, text);
}
