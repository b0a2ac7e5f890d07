// Programs that only start another one. A container has no child processes, so each is replaced by the command it runs.

import path from "node:path";
import { leadingOptions, quote } from "./shell.mjs";

/**
 * @typedef {object} Project
 * @property {import("./system.mjs").Manifest & {nodemonConfig?: object}} manifest
 * @property {(file: string) => any} load Returns the settings in a JSON file or a module, if it exists.
 * @property {string} [folder] The member of the workspace that the other two describe.
 * @property {(selector: string, from?: string) => string | undefined} [find] Returns a package's folder, by its name or path.
 */

/** @typedef {(args: string[], project: Project) => string} Launcher */

/** The options of Node.js that take a value. */
export const NODE_VALUED =
  "-r --require --import --loader --experimental-loader -C --conditions --env-file --env-file-if-exists --watch-path --title --disable-warning --dns-result-order --unhandled-rejections --max-http-header-size";

/** The options that a launcher passes on to Node.js. */
const FOR_NODE =
  /^(-r$|--(require|import|conditions|env-file|max[-_]http|unhandled-))/;

/** @type {Launcher} */
const same = (args) => quote(args);

/** @type {(valued: string) => Launcher} */
const afterOptions = (valued) => (args) =>
  quote(leadingOptions(args, valued).rest);

/** @type {Record<string, Launcher>} */
export const LAUNCHERS = {
  "cross-env": same,
  "cross-env-shell": (args) => args.join(" "),
  "dumb-init": afterOptions(""),
  env: same,
  exec: same,
  npx: afterOptions("-p --package"),
  tini: afterOptions(""),

  dotenv: withVariables,
  dotenvx: (args, project) => withVariables(args.slice(1), project),
  "env-cmd": withVariables,

  "npm-run-all": inTurn,
  "run-s": inTurn,

  "node-dev": typescript,
  "ts-node": typescript,
  "ts-node-dev": typescript,
  "ts-node-esm": typescript,
  tsnd: typescript,
  tsx: (args, project) =>
    typescript(args.slice(args[0] === "watch" ? 1 : 0), project),

  nest,
  nodemon,
  pm2,
  "pm2-runtime": pm2,
};

/** @type {Launcher} */
function withVariables(args) {
  const { options, rest } = leadingOptions(
    args,
    "-e -f -v --env --env-file --file",
  );
  const files = options
    .filter(([name, value]) => value && name !== "-v" && name !== "--env")
    .map(([, file]) => file);
  const assignments = options.flatMap(([name, value]) =>
    value && ["-v", "--env"].includes(name) ? value : [],
  );
  const flags = (files.length > 0 ? files : [".env"]).map(
    (file) => `--env-file=${file}`,
  );
  return quote([
    `NODE_OPTIONS=${quote(flags)}`,
    ...assignments,
    ...(args.includes("--") ? args.slice(args.indexOf("--") + 1) : rest),
  ]);
}

/** @type {Launcher} */
function inTurn(args, { manifest }) {
  /** @type {(name: string) => string[]} */
  const matching = (name) =>
    name.endsWith("*")
      ? Object.keys(manifest.scripts ?? {}).filter((it) =>
          it.startsWith(name.replace(/\*+$/, "")),
        )
      : [name];
  const names = args.filter((arg) => !arg.startsWith("-")).flatMap(matching);
  const isParallel = args.includes("-p") || args.includes("--parallel");
  return names
    .map((name) => `npm run ${name}`)
    .join(isParallel ? " & " : " && ");
}

/** @type {Launcher} */
function typescript(args) {
  const own =
    "-P --project --tsconfig -O --compiler-options --ignore --ignore-watch --include --exclude --debounce --interval";
  // Only the watchers that restart a program give `--watch` a value.
  const { options, rest } = leadingOptions(
    args,
    `${NODE_VALUED} ${own} ${args.includes("--respawn") ? "--watch" : ""}`,
  );
  const settings = options.find(([name]) =>
    ["-P", "--project", "--tsconfig"].includes(name),
  );
  const flags = options
    .filter(([name]) => FOR_NODE.test(name))
    .flatMap(([name, value = ""]) => [name, value]);
  return quote([
    ...(settings ? [`TS_NODE_PROJECT=${settings[1]}`] : []),
    "node",
    ...flags,
    ...rest,
  ]);
}

/**
 * Separates a launcher's own options, which may be anywhere before `--`, from the other words.
 * @param {string[]} args
 * @param {string} valued
 * @param {RegExp} switches
 * @returns {{own: Record<string, string | undefined>, others: string[]}}
 */
function ownOptions(args, valued, switches) {
  /** @type {ReturnType<typeof ownOptions>} */
  const { own, others } = { own: {}, others: [] };
  const rest = [...args];
  for (
    let word = rest.shift();
    word !== undefined && word !== "--";
    word = rest.shift()
  ) {
    const [name, value] = word.split(/=(.*)/s);
    if (valued.split(" ").includes(name)) own[name] = value ?? rest.shift();
    else if (!switches.test(name)) others.push(word);
  }
  return { own, others: [...others, ...rest] };
}

/** @type {(variables?: object) => string} */
const assign = (variables = {}) =>
  quote(Object.entries(variables).map((pair) => pair.join("=")));

/** @type {Launcher} */
function nodemon(args, { manifest, load }) {
  const { own, others } = ownOptions(
    args,
    "-w --watch -e --ext -i --ignore -x --exec -d --delay -s --signal --config",
    /^(-[LqVI]|--(legacy-watch|quiet|verbose|no-stdin|exitcrash|inspect|inspect-brk))$/,
  );
  const settings =
    load(own["--config"] ?? "nodemon.json") ?? manifest.nodemonConfig ?? {};
  const command = own["--exec"] ?? own["-x"] ?? settings.exec ?? "node";
  const hasFile =
    command.includes(" ") ||
    leadingOptions(others, NODE_VALUED).rest.length > 0;
  return `${assign(settings.env)} ${command} ${quote(hasFile ? others : [...others, settings.script ?? "."])}`;
}

/** @type {Launcher} */
function pm2(args, { load }) {
  const { own, others } = ownOptions(
    args,
    "--env --only -n --name -i --instances --node-args --max-memory-restart -l --log -o --output -e --error",
    /^(-|(start|restart|reload|startOr\w+)$)/,
  );
  const [file = "ecosystem.config.js", ...rest] = others;
  const settings = /(\.json|\.config\.c?js)$/.test(file)
    ? load(file)
    : { script: file, node_args: own["--node-args"] };
  const apps = [settings?.apps ?? settings ?? []]
    .flat()
    .filter((app) => !own["--only"] || app.name === own["--only"]);
  if (apps.length !== 1 || /\.ya?ml$/.test(file))
    throw new Error(
      `\`${file}\` must describe exactly one application, in JSON or JavaScript`,
    );
  const [app] = apps;
  /** @type {(words?: string | string[]) => string} */
  const text = (words = "") => (Array.isArray(words) ? quote(words) : words);
  const program = /^(npm|pnpm|yarn|node)( |$)/.test(app.script)
    ? app.script
    : `node ${text(app.node_args)} ${quote([app.script])}`;
  return `cd ${quote([app.cwd ?? "."])} && ${assign({ ...app.env, ...app[`env_${own["--env"]}`] })} ${program} ${text(app.args)} ${quote(rest)}`;
}

/** @type {Launcher} */
function nest(args, { manifest, load }) {
  const { own, others } = ownOptions(
    args.slice(1),
    "-c --config -p --path -b --builder -e --exec --entryFile --env-file",
    /^-/,
  );
  const all = load(own["--config"] ?? own["-c"] ?? "nest-cli.json") ?? {};
  const name = all.projects?.[others[0]] && others.shift();
  const settings = { ...all, ...all.projects?.[name] };
  const build =
    manifest.scripts?.build && !name
      ? "npm run build"
      : `nest build ${name ?? ""}`;
  const file = path.posix.join(
    "dist",
    settings.root ?? "",
    own["--entryFile"] ?? settings.entryFile ?? "main",
  );
  const flags = own["--env-file"] ? [`--env-file=${own["--env-file"]}`] : [];
  return `${build} && ${quote(["node", ...flags, file, ...others])}`;
}
