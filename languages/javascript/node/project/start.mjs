// Divides a command such as `npm start` into the steps of the build and the one program that a container runs.

import path from "node:path";
import { LAUNCHERS, NODE_VALUED } from "./launchers.mjs";
import { leadingOptions, parse, quote } from "./shell.mjs";
import { hasVariable, unmark } from "./variables.mjs";

/** @import { Project } from "./launchers.mjs" */
/** @typedef {import("./shell.mjs").Step & {env: Record<string, string>, script?: string, folder?: string}} Step */

/**
 * @typedef {object} Program
 * @property {[string, string?][]} options Those of Node.js.
 * @property {string} file
 * @property {string[]} args
 * @property {Record<string, string>} env
 * @property {string} [folder] The working directory, if it is a member of the workspace.
 */

/** More levels of scripts and launchers mean that one runs itself. */
const DEPTH_MAX = 20;

export const HINT =
  'hint: set `entry` under `[app]` in dhow.toml to a command that starts only the program, such as "node dist/main.js"';

/** Scripts and programs that only make or check files. No other step runs in the build, as it might change a database. */
const BUILD_SCRIPT =
  /^(build|bundle|compile|lint|typecheck)\b(?!.*\b(db|database)\b)|^(?!db|database).*:build$/;
const BUILD_TOOL =
  /^(babel|copyfiles|cp|cpx|esbuild|eslint|lessc|mkdir|mkdirp|ncc|nest build|node-sass|postcss|prisma generate|rimraf|rm|rollup|sass|shx|swc|tailwindcss|tsc|tsc-alias|tsoa|tsup|vite build|webpack)( |$)/;

/** Steps that the build makes needless. In a POSIX shell, `set A=b` sets no variable. */
const NEEDLESS =
  /^((clear|echo|set|true|pm2 (logs?|save))( |$)|cd \.\/?$|(npm|pnpm|yarn)( (ci|i|install)( -\S+)*)?$)/;

/** The options that select a package, for each manager. Each takes a name or a folder. */
const SELECTORS = new Map([
  ["npm", /^(-w|-C|--workspace|--prefix)(=|$)/],
  ["pnpm", /^(-F|-C|--filter|--dir|--prefix)(=|$)/],
  ["yarn", /^(workspace$|--cwd(=|$))/],
]);

const FOR_ALL = /^(-ws|--workspaces|--recursive|workspaces)$/;

/** Options for development, and for the TypeScript that the build compiles. */
const DROPPED = /^--(watch|inspect|experimental-(strip|transform)-types)/;

/** Programs that cannot be a container's only process, with the reason. */
const REFUSED = new Map([
  [/^next$/, "Next.js's server is not supported"],
  [
    /^(concurrently|forever|lerna|nx|run-p|turbo)$/,
    "it starts child processes",
  ],
  [/^(bash|sh|.*\.sh)$/, "a container has no shell"],
  [
    /^cd$/,
    "the working directory is /app, unless the container has a `workingDir`",
  ],
  [/^(bun|deno)$/, "it needs another runtime than Node.js"],
  [
    /^(babel-node|ng|react-scripts|vite|webpack-dev-server)$/,
    "it is a tool for development",
  ],
]);

/**
 * @param {string} command
 * @param {Project} project
 * @returns {{build: Step[], before: Program[], program: Program}} `before` has the steps that belong in the cluster.
 */
export function plan(command, project) {
  try {
    const steps = expand(command, {}, project, { depth: 0, isLast: true });
    const last = steps.pop();
    if (!last || isOfBuild(last))
      throw new Error(`\`${command}\` starts no program`);
    const build = steps.filter(isOfBuild);
    const folder = project.manifest.scripts?.build ? undefined : last.folder;
    const own = within(project, folder).manifest.scripts?.build;
    if (
      own &&
      !/^(docker|podman)\b/.test(own) &&
      !build.some((step) => step.script === "build" || step.text === own)
    )
      build.unshift({
        text: "npm run build",
        words: [],
        env: {},
        script: "build",
        folder,
      });
    return {
      build,
      before: steps.filter((step) => !isOfBuild(step)).map(toProgram),
      program: toProgram(last),
    };
  } catch (error) {
    throw new Error(`${unmark(/** @type {Error} */ (error).message)}\n${HINT}`);
  }
}

/** @type {(step: Step) => boolean} */
const isOfBuild = ({ script, words }) =>
  script !== undefined || BUILD_TOOL.test(words.join(" "));

/**
 * Replaces scripts and launchers by their steps.
 * @param {string} command
 * @param {Record<string, string>} inherited
 * @param {Project} project
 * @param {{depth: number, isLast: boolean}} place
 * @returns {Step[]}
 */
function expand(command, inherited, project, place) {
  if (place.depth > DEPTH_MAX)
    throw new Error(`\`${command.trim()}\` runs itself`);
  const exported = { ...inherited };
  return parse(command).flatMap((step, index, all) => {
    const inner = {
      depth: place.depth + 1,
      isLast: place.isLast && index === all.length - 1,
    };
    const isExport = step.words[0] === "export";
    const [env, words] = [
      isExport ? exported : { ...exported },
      step.words.slice(isExport ? 1 : 0),
    ];
    while (/^\w+=/.test(words[0] ?? "")) {
      const [name, value] = String(words.shift()).split(/=(.*)/s);
      env[name] = value;
    }
    words[0] = (words[0] ?? "true").replace(
      /^(\.\/)?node_modules\/\.bin\/|^(\/usr)?(\/local)?\/s?bin\//,
      "",
    );
    const [plain, [program, ...args]] = [
      { ...step, words, env, folder: project.folder },
      words,
    ];
    if (step.obstacle || isOfBuild(plain)) return plain;
    if (NEEDLESS.test(words.join(" "))) return [];
    if (Object.hasOwn(LAUNCHERS, program))
      return expand(LAUNCHERS[program](args, project), env, project, inner);
    if (program === "node" && /node_modules\/\.bin\//.test(args[0]))
      return expand(quote(args), env, project, inner);
    const isManager =
      ["npm", "pnpm", "yarn"].includes(program) ||
      (program === "node" && args[0] === "--run");
    return isManager ? expandScript(plain, project, inner) : plain;
  });
}

/**
 * @param {Step} step A call of a package manager.
 * @param {Project} outer
 * @param {{depth: number, isLast: boolean}} place
 * @returns {Step[]}
 */
function expandScript(step, outer, place) {
  const {
    words: [manager, ...words],
    env,
  } = step;
  const [selector, ...others] = takeSelectors(manager, words);
  while (/^(run$|run-script$|-(?!-$))/.test(words[0] ?? "")) words.shift();
  const [name, ...rest] = words;
  const end = rest.includes("--") ? rest.indexOf("--") : rest.length;
  const isForAll = step.words.some((word) => FOR_ALL.test(word));
  if (!place.isLast && BUILD_SCRIPT.test(name))
    return [{ ...step, script: selector || isForAll ? "" : name }];
  const member = selector ? outer.find?.(selector, outer.folder) : outer.folder;
  if (isForAll || others.length > 0 || (selector && !member))
    throw new Error(
      `\`${step.text}\` does not name one package of the workspace`,
    );
  const project = within(outer, member);
  if (name === "exec")
    return expand(quote(["npx", ...rest]), env, project, place);
  /** @type {Record<string, string | undefined>} */
  const scripts = { start: "node server.js", ...project.manifest.scripts };
  if (!Object.hasOwn(scripts, name)) {
    if (manager === "npm")
      throw new Error(`package.json has no script \`${name}\``);
    return expand(quote(words), env, project, place);
  }
  // npm keeps the options before `--` for itself.
  const args = rest.filter(
    (word, at) =>
      at > end || (at < end && (manager !== "npm" || !word.startsWith("-"))),
  );
  // A server does not end, so the script after it never runs.
  const all = [
    scripts[`pre${name}`],
    `${scripts[name]} ${quote(args)}`,
    place.isLast ? "" : scripts[`post${name}`],
  ];
  return all.flatMap((script = "", at) =>
    expand(script, env, project, {
      ...place,
      isLast: place.isLast && at === 1,
    }),
  );
}

/**
 * Removes the options that select packages, and returns their values. Only npm takes some after the script's name.
 * @param {string} manager
 * @param {string[]} words
 * @returns {string[]}
 */
function takeSelectors(manager, words) {
  const found = [];
  for (let at = 0; at < words.length && words[at] !== "--";) {
    if (SELECTORS.get(manager)?.test(words[at])) {
      const [, value] = words.splice(at, 1)[0].split(/=(.*)/s);
      found.push(value ?? words.splice(at, 1)[0] ?? "");
    } else if (manager === "npm" || /^(-|run$)/.test(words[at])) at++;
    else break;
  }
  return found;
}

/** @type {(project: Project, folder?: string) => Project} */
function within(project, folder) {
  if (!folder || folder === project.folder) return project;
  /** @type {Project["load"]} */
  const load = (file) =>
    project.load(path.join(path.relative(project.folder ?? ".", folder), file));
  return { ...project, folder, load, manifest: load("package.json") };
}

/**
 * @param {Step} step
 * @returns {Program}
 */
function toProgram({
  text,
  words,
  obstacle,
  folder = ".",
  env: { NODE_OPTIONS = "", ...env },
}) {
  const [name, ...args] = words;
  const reason = obstacle
    ? `\`${obstacle}\` needs a shell`
    : [...REFUSED].find(([pattern]) => pattern.test(name))?.[1];
  if (reason) throw new Error(`a container cannot run \`${text}\`: ${reason}`);
  const own =
    name === "node"
      ? args
      : [name.includes("/") ? name : `node_modules/.bin/${name}`, ...args];
  // The runtime reads this variable itself.
  const [first] = leadingOptions(own, NODE_VALUED).rest;
  if (/^\$\{NODE_OPTIONS:?-?\}$/.test(unmark(first ?? "")))
    own.splice(own.indexOf(first), 1);
  const {
    options,
    rest: [file, ...rest],
  } = leadingOptions(
    [
      ...(parse(unmark(NODE_OPTIONS).replace(/\$\{NODE_OPTIONS\}/, ""))[0]
        ?.words ?? []),
      ...own,
    ],
    NODE_VALUED,
  );
  if (!file || options.some(([option]) => ["-e", "--eval"].includes(option)))
    throw new Error(`\`${text}\` runs no file`);
  if (hasVariable([file, options].join()))
    throw new Error(
      `\`${text}\` has a variable in its file or in an option of Node.js`,
    );
  /** @type {(file: string) => string} */
  const fromTop = (file) =>
    path.posix.join(
      file.startsWith("/") ? "" : folder,
      file.replace(/^\/app\//, ""),
    );
  return {
    options: options
      .filter(([option]) => !DROPPED.test(option))
      // Node.js reads these files before it runs any module.
      .map(([option, value]) =>
        value && option.startsWith("--env-file")
          ? [option, fromTop(value)]
          : [option, value],
      ),
    // The image has the packages in one place.
    file: file.startsWith("node_modules/")
      ? path.posix.normalize(file)
      : fromTop(file),
    args: rest,
    env,
    ...(folder !== "." && { folder }),
  };
}
