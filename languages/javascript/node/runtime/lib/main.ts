// Runs `node [OPTION…] FILE [ARGUMENT…]`.

import fs from "node:fs";
import Module from "node:module";
import path from "node:path";
import { setLocalZone } from "./intl/zone.js";
import { setLimits, write } from "./native/engine.js";
import { runFile, runSource, withImports } from "./process/entry.js";
import { policy, reallyExit } from "./process/exit.js";
import { type Command, parse, split } from "./process/options.js";
import { loadEnvFile, setUpProcess } from "./process/setup.js";
import { runCallback } from "./process/ticks.js";

export { nextTurn, turn } from "./process/loop.js";

/** Of the 4 MiB in `build.rs`. Calls use the node's stack too, whose 8 MiB must last longer. */
const STACK_BYTES = 2 << 20;
/** A small server starts without a search for cycles. */
const FIRST_COLLECTION_BYTES = 20 << 20;
const INVALID_ARGUMENT = 9;

/** A container runs this program whatever its command is. */
const OTHER_PROGRAMS =
  /^(npm|npx|pnpm|yarn|nodemon|pm2|pm2-runtime|ts-node|tsx|sh|bash)$/;

export function run(): void {
  setLimits(STACK_BYTES, FIRST_COLLECTION_BYTES);
  setUpProcess();
  try {
    const command = readCommand();
    runCallback(() => start(command), undefined, [], undefined);
  } catch (error) {
    refuse((error as Error).message);
  }
}

/** Also loads the files of variables, which may set `NODE_OPTIONS`. */
function readCommand(): Command {
  // As with Docker's image of Node.js, a container's `args` may be the whole command.
  const first = process.argv[1]?.replace(/^(\/usr)?(\/local)?\/bin\//, "");
  const [program, ...words] = process.argv.slice(
    first === "node" || OTHER_PROGRAMS.test(first) ? 1 : 0,
  );
  if (OTHER_PROGRAMS.test(path.basename(program)))
    refuse(
      `this image has no \`${program}\`\nhint: use \`node FILE\`, or leave out the command to run the start script`,
    );
  const { options, rest } = parse(words);
  for (const [name, file] of options.toReversed())
    if (
      name === "--env-file" ||
      (name === "--env-file-if-exists" && fs.existsSync(file))
    )
      loadEnvFile(file);
  if (process.env.TZ) setLocalZone(process.env.TZ);
  const inherited = split(process.env.NODE_OPTIONS ?? "");
  // The built-in modules look for their options there.
  process.execArgv.push(
    ...inherited,
    ...words.slice(0, words.length - rest.length),
  );
  process.argv = [process.execPath, ...rest];
  process.argv0 = "node";
  return { options: [...parse(inherited).options, ...options], rest };
}

function start({ options, rest: [file] }: Command): void {
  const all = (wanted: string) =>
    options.filter(([name]) => name === wanted).map(([, value]) => value);
  const last: Partial<Record<string, string>> = Object.fromEntries(options);
  for (const [name, value] of options) applyOption(name, value);
  // Upstream defines these, and libraries would take them for Node's.
  for (const name of ["userModule", ...("--expose-gc" in last ? [] : ["gc"])])
    Reflect.deleteProperty(globalThis, name);
  Reflect.set(
    globalThis,
    "__wasm_rquickjs_package_conditions",
    all("--conditions"),
  );
  Reflect.get(
    globalThis,
    "__wasm_rquickjs_configure_source_maps_from_startup_args",
  )(process.execArgv);

  const source =
    last["--print"] ??
    last["--eval"] ??
    (file === "-" ? fs.readFileSync(0, "utf8") : undefined);
  if (source === undefined)
    process.argv[1] = path.resolve(
      file ??
        refuse(
          "there is no REPL\nhint: use `node FILE`, `node -e CODE` or `node -`",
        ),
    );
  for (const name of all("--require"))
    Module.createRequire(path.resolve("[preload]"))(name);
  withImports(all("--import"), () =>
    source === undefined ? runFile() : runSource(source, "--print" in last),
  );
}

function applyOption(name: string, value: string): void {
  if (name === "--version") {
    write(1, `${process.version}\n`);
    reallyExit(0);
  } else if (name === "--title") process.title = value;
  else if (name === "--stack-trace-limit")
    Error.stackTraceLimit = Number(value);
  else if (name === "--unhandled-rejections") policy.rejections = value;
  else if (name === "--dns-result-order")
    process
      .getBuiltinModule("node:dns")
      .setDefaultResultOrder(value as "verbatim");
  else if (name.endsWith("-deprecation"))
    Reflect.set(process, name.slice(2).replace("-d", "D"), true);
}

function refuse(message: string): never {
  write(2, `node: ${message}\n`);
  return reallyExit(INVALID_ARGUMENT);
}
