// Builds the image of a Node.js project in `.dhow/image`. `dhow build` runs this file in the project.

import modules from "node:module";
import path from "node:path";
import { runtime } from "../runtime/find.mjs";
import { toolchain } from "../runtime/make/program.mjs";
import { describeAddons } from "./addons.mjs";
import {
  inputsOf,
  installAll,
  installProduction,
  PRODUCTION,
  provide,
} from "./dependencies.mjs";
import { mirror, search, select } from "./files.mjs";
import { managerOf } from "./managers.mjs";
import { membersOf, nameIn, ownPackages } from "./packages.mjs";
import { argumentsOf, locate, unpackedImports } from "./program.mjs";
import { quote } from "./shell.mjs";
import { plan } from "./start.mjs";
import {
  addToPath,
  below,
  isFile,
  manifestIn,
  read,
  remove,
  run,
  write,
} from "./system.mjs";
import { compile, compiledName, LOADER, SOURCE } from "./typescript.mjs";
import { defer, PRELOAD, substitute, unmark } from "./variables.mjs";

/** @import { Files } from "./files.mjs" */
/** @import { Program } from "./start.mjs" */

const IMAGE = ".dhow/image";

/** The runtime of a release, from the binary's folder: after an installation, and in the archive. */
const RELEASED = ["../share/dhow-node-runtime", "node-runtime"];

/** The exit code by which `dhow doctor` tells a missing tool from a failure. */
const MISSING_TOOL = 127;

try {
  await build(JSON.parse(read(".dhow/node-settings.json") ?? ""));
} catch (error) {
  // Any other type is a fault of this program, and keeps its stack.
  if (error?.constructor !== Error) throw error;
  console.error(`error: ${/** @type {Error} */ (error).message}`);
  process.exitCode ||= 1;
}

/** @param {{entry: string, commands: string[], files: string[]}} settings */
async function build({ entry, commands, files: embedded }) {
  const manifest = manifestIn(".");
  const {
    build: steps,
    before,
    program,
  } = plan(entry, { manifest, load, find });
  const manager = managerOf(manifest, read, entry);
  const own = ownPackages();
  const inputs = inputsOf(manager, own);
  const runtimeFolder = await findRuntime(embedded);

  provide(manager);
  addToPath("node_modules/.bin");
  if (
    steps.length > 0 ||
    own.folders.some((it) => manifestIn(it).scripts?.postinstall)
  )
    installAll(manager, inputs);
  const { folders, local, addons, remarks } = installProduction(
    manager,
    inputs,
    own,
  );
  for (const line of remarks) console.error(line);
  for (const { text, env, folder = "." } of steps)
    run(
      text === "npm run build" ? `${manager.name} run build` : substitute(text),
      {
        cwd: folder,
        env: {
          PATH: `${path.resolve(folder, "node_modules/.bin")}${path.delimiter}${process.env.PATH}`,
          ...packageVariables(manifestIn(folder)),
          ...Object.fromEntries(
            Object.entries(env).map(([name, value]) => [
              name,
              substitute(value),
            ]),
          ),
        },
      },
    );

  const files = select();
  // An image has only folders with a file.
  for (const folder of steps.flatMap(({ words: [name, ...args] }) =>
    name?.startsWith("mkdir") ? args : [],
  ))
    if (/^\w[\w/.-]*$/.test(path.normalize(folder)))
      files.set(path.join(folder, ".keep"), () => Buffer.alloc(0));
  const main = { ...program, file: locate(program.file, files) };
  const others = commands.map((command) =>
    locate(
      path.normalize(isFile(command) ? command : command.split(" ")[0]),
      files,
    ),
  );
  for (const step of before)
    requireJob({ ...step, file: locate(step.file, files) }, others);
  const unpacked = unpackedImports(
    [
      main.file,
      ...others,
      ...local.map(([, source]) =>
        path.join(source, manifestIn(source).main ?? "index.js"),
      ),
    ],
    files,
  );
  if (unpacked.length > 0)
    console.error(
      `warning: the program imports ${unpacked.join(", ")}, which the image lacks\nhint: list the files that hold no secrets in \`include\` under [app]`,
    );
  const typed = [main.file, ...others].filter(needsCompiler);
  if (typed.length > 0) {
    const folder = main.folder ?? ".";
    const settings =
      [path.join(folder, main.env.TS_NODE_PROJECT ?? "tsconfig.json")].find(
        isFile,
      ) ??
      main.env.TS_NODE_PROJECT ??
      "tsconfig.json";
    // The settings may extend those of a package, and decorators need the types of packages.
    if (
      /"(extends|emitDecoratorMetadata)"/.test(
        read(settings)?.replace(/\/\/.*/g, "") ?? "",
      )
    )
      installAll(manager, inputs);
    replaceTypeScript(files, typed, settings);
  }
  warn(files, addons);

  const { program: fixed, preload } = defer(main);
  if (preload) files.set(PRELOAD, () => Buffer.from(preload));
  mirror(files, ".", `${IMAGE}/app`);
  for (const [place, source] of local)
    mirror(files, source, `${PRODUCTION}/${place}`);
  const [args, shown] = [fixed, main].map((it) =>
    argumentsOf(it, { isCompiled: typed.length > 0 }),
  );
  const env = {
    HOME: "/app",
    NODE_ENV: "production",
    ...packageVariables(manifestIn(main.folder ?? ".")),
    ...fixed.env,
  };
  const dependencies = Object.fromEntries(
    folders.map((it) => [it, path.relative(IMAGE, `${PRODUCTION}/${it}`)]),
  );
  write(
    `${IMAGE}/dhow-image.json`,
    JSON.stringify({
      version: 1,
      runtime: runtimeFolder,
      name: "node",
      args,
      env,
      dependencies,
    }),
  );
  console.error(`the image runs \`node ${unmark(shown.join(" "))}\``);
}

/**
 * The variables that npm gives a script.
 * @param {import("./system.mjs").Manifest} manifest
 * @returns {Record<string, string>}
 */
function packageVariables({ name, version, config = {} }) {
  const all = [
    ["name", name],
    ["version", version],
    ...Object.entries(config).map(([key, value]) => [`config_${key}`, value]),
  ];
  const plain = all.filter(
    ([, value]) => value !== undefined && typeof value !== "object",
  );
  return Object.fromEntries(
    plain.map(([key, value]) => [`npm_package_${key}`, String(value)]),
  );
}

/** @type {NonNullable<import("./launchers.mjs").Project["find"]>} */
function find(selector, from = ".") {
  const folder = path.join(from, selector).replace(/\/$/, "");
  const members = membersOf(".");
  // pnpm lets a name omit its scope.
  return (
    members.find((it) => nameIn(it) === selector) ??
    (!folder.startsWith("..") && isFile(`${folder}/package.json`)
      ? folder
      : members.find((it) => nameIn(it)?.endsWith(`/${selector}`)))
  );
}

/** @type {import("./launchers.mjs").Project["load"]} */
function load(file) {
  return isFile(file)
    ? modules.createRequire(import.meta.url)(path.resolve(file))
    : undefined;
}

/**
 * @param {string[]} embedded The files that this version of Dhow has written. Others would change the runtime.
 * @returns {Promise<string>}
 */
function findRuntime(embedded) {
  for (const file of below(".dhow/node"))
    if (!embedded.includes(`node/${file}`)) remove(`.dhow/node/${file}`);
  const binary = process.env.DHOW_BINARY;
  const folders = binary
    ? RELEASED.map((folder) => path.resolve(binary, "..", folder))
    : [];
  process.env.DHOW_NODE_RUNTIME ||=
    folders.find((folder) => isFile(`${folder}/app.wasm`)) ?? "";
  return runtime().catch((error) => {
    if (!process.env.DHOW_NODE_RUNTIME && !canBuildRuntime())
      process.exitCode = MISSING_TOOL;
    throw error;
  });
}

/** @returns {boolean} */
function canBuildRuntime() {
  try {
    toolchain();
    return true;
  } catch {
    return false;
  }
}

/**
 * Refuses to drop a step before the program, such as a migration, unless `commands` says that a container runs it.
 * @param {Program} step
 * @param {string[]} commands
 */
function requireJob(step, commands) {
  if (commands.includes(step.file)) return;
  const words = [
    "node",
    ...argumentsOf(step, { isCompiled: true }).map(unmark),
  ];
  throw new Error(
    `the start script first runs \`${quote(words)}\`, but a container runs one program\n` +
      `hint: give a Job or an init container \`command: ${JSON.stringify(words)}\`, and add "${step.file}" to \`commands\` ` +
      "under `[app]` in dhow.toml. If the step only makes files, move it to the `build` script",
  );
}

/** @type {(file: string) => boolean} */
function needsCompiler(file) {
  const imports = (read(file) ?? "").matchAll(
    /^(?:require\(|import )["'](?!tsconfig-paths)(.*?)["']/gm,
  );
  return (
    SOURCE.test(file) || [...imports].some(([, name]) => LOADER.test(name))
  );
}

/**
 * @param {Files} files
 * @param {string[]} programs
 * @param {string} [settings]
 */
function replaceTypeScript(files, programs, settings) {
  const sources = [...files.keys()].filter(
    (file) => SOURCE.test(file) && !/^(public|static)\//.test(file),
  );
  for (const file of sources) files.delete(file);
  for (const [file, text] of compile(
    sources,
    programs.filter((file) => compiledName(file) === file),
    settings,
  ))
    files.set(file, () => Buffer.from(text));
  for (const file of search(
    files,
    /^ormconfig|^src\/.*\.js$/,
    /\*[\w.]*\.ts["'`]/,
  ))
    console.error(
      `warning: a pattern in ${file} looks for .ts files, which are .js files in the image\nhint: end it with \`.{ts,js}\``,
    );
}

/**
 * @param {Files} files
 * @param {string[][]} addons
 */
function warn(files, addons) {
  /** @type {(name: string) => string | undefined} */
  const userOf = (name) =>
    search(files, /(?<!\.config)\.[cm]?js$/, new RegExp(`["']${name}["'/]`))[0];
  for (const line of describeAddons(addons, userOf)) console.error(line);
  const keys = search(
    files,
    /\.(json|key|pem)$|(^|\/)id_\w+$/,
    /-----BEGIN [A-Z ]*PRIVATE KEY/,
  );
  if (keys.length > 0)
    console.error(
      `warning: anyone who can pull the image can read the private keys in ${keys.join(", ")}\nhint: let Git ignore them, and mount a Secret`,
    );
}
