// Bundles the entry and each command as a function, and then all of these with the adapter.

import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { isBuiltin } from "node:module";
import { resolve } from "node:path";
import { type Expression, type Node, parse } from "acorn";
import { simple } from "acorn-walk";
import {
  type BuildFailure,
  type BuildOptions,
  build,
  formatMessages,
  type Message,
  type Plugin,
  transform,
} from "esbuild";

/** Packages that need Node.js, and their replacements in the adapter. */
const REPLACED: Record<string, string> = {
  "@hono/node-server": "packages/hono-node-server",
  "@hono/node-server/conninfo": "packages/hono-node-server",
  "better-sqlite3": "packages/better-sqlite3",
  dotenv: "packages/dotenv",
  "dotenv/config": "packages/dotenv",
  "drizzle-orm/migrator": "packages/drizzle-migrator",
  "hono/adapter": "packages/hono-adapter",
  "node:process": "packages/process",
  pg: "dhow/pg",
  process: "packages/process",
};

/** The modules that have the instance's state, so that all programs must share one copy. */
const SHARED = /\/(runtime\/\w+|bindings|loop)\.[jt]s$/;
const INTERFACE = /^[a-z][\w-]*:[\w-]+\/[\w-]+@/;
const PROPERTY = /\\[pP]\{/;
const ADAPTER = resolve(".dhow/src");
/** A framework for Node.js causes dozens of errors, and the first few explain them. */
const MESSAGES_MAX = 10;

const interfaces: Plugin = {
  name: "interfaces",
  setup: (build) =>
    build.onResolve({ filter: INTERFACE }, () => ({ external: true })),
};

const adapter: Plugin = {
  name: "adapter",
  setup: (build) =>
    build.onResolve(
      {
        filter: /^[^.]|migrator\.c?js$|\/(runtime\/\w+|bindings|loop)\.[jt]s$/,
      },
      ({ path, resolveDir }) => {
        const full = path.startsWith(".") ? resolve(resolveDir, path) : path;
        const name =
          /\/node_modules\/(drizzle-orm\/migrator)\.c?js$/.exec(full)?.[1] ??
          path;
        if (Object.hasOwn(REPLACED, name))
          return { path: `${ADAPTER}/${REPLACED[name]}.ts` };
        if (full.startsWith(ADAPTER) && SHARED.test(full))
          return { path: full, external: true };
      },
    ),
};

/** Drizzle's source maps name files outside its package, which would mislead in a stack. */
const ownLines: Plugin = {
  name: "own lines",
  setup: (build) =>
    build.onLoad(
      { filter: /\/node_modules\/drizzle-orm\/.*\.c?js$/ },
      ({ path }) => ({
        contents: readFileSync(path, "utf8").replace(
          /^\/\/# sourceMappingURL=.*/m,
          "",
        ),
      }),
    ),
};

/** Writes `.dhow/out/NAME.js`, whose default export evaluates a file's modules anew in each call. Returns its code. */
export async function bundleProgram(
  file: string,
  name: string,
): Promise<string> {
  if (!existsSync(file))
    throw new Error(`dhow.toml names \`${file}\`, which does not exist`);
  const isCommand = name !== "entry";
  if (
    isCommand &&
    /require\.main|import\.meta\.main|process\.argv\[1\]/.test(
      readFileSync(file, "utf8"),
    )
  )
    throw new Error(
      `\`${file}\` checks whether it is the main module, which a bundled file cannot tell: remove the check`,
    );
  const path = JSON.stringify(resolve(file));
  const contents = isCommand
    ? `import ${path};`
    : `import * as entry from ${path}; import { exportsOf } from "../src/runtime/server.js"; exportsOf(entry);`;
  const { code, map } = await bundle(contents, {
    plugins: [interfaces, adapter, ownLines],
    conditions: ["worker", "module"],
    banner: { js: "/* The function's head takes this line. */" },
  });
  const mapUrl = `data:application/json;base64,${Buffer.from(map).toString("base64")}`;
  let wrapped = `${toFunction(code, { isCommand })}\n//# sourceMappingURL=${mapUrl}\n`;
  // runtime/rejections.ts cannot see the promises of the engine's own async functions.
  if (isCommand)
    wrapped = (
      await transform(wrapped, {
        supported: { "async-await": false },
        sourcemap: "inline",
      })
    ).code;
  writeFileSync(`.dhow/out/${name}.js`, wrapped);
  return code;
}

/** Returns the whole program, its source map, and the interfaces that it imports. */
export async function bundleAll(
  main: string,
): Promise<{ code: string; map: string; imports: string[] }> {
  return bundle(main, { plugins: [interfaces] });
}

/**
 * Moves a module's code into a function, and its imports to the end. Passes regular expressions that may have
 * properties to runtime/regexp.ts, and a handler's discarded results to runtime/rejections.ts. All code keeps its line.
 */
function toFunction(
  code: string,
  { isCommand }: { isCommand: boolean },
): string {
  const characters = code.split("");
  const imports = [
    `import { $RegEx } from "../src/runtime/regexp.js";`,
    `import { $discard, $discarding } from "../src/runtime/rejections.js";`,
  ];
  const replace = ({ start, end }: Node, text: string): void => {
    characters.fill("", start, end)[start] =
      text + code.slice(start, end).replace(/[^\n]/g, "");
  };
  const hasProperties = PROPERTY.test(code);
  const redirect = ({ callee }: { callee: Node & { name?: string } }): void => {
    if (hasProperties && callee.name === "RegExp") replace(callee, "$RegEx");
  };
  // The bundler starts the code of each file with its path.
  const files = [...code.matchAll(/^\/\/ (.+\.[cm]?[jt]sx?)$/gm)].reverse();
  simple(parse(code, { ecmaVersion: "latest", sourceType: "module" }), {
    ExpressionStatement({ expression }) {
      const file = files.find(({ index }) => index < expression.start)?.[1];
      if (isCommand || !file || /node_modules\/|^\.dhow\//.test(file)) return;
      for (const [wrapper, { start, end }] of discarded(expression)) {
        characters[start] = `${wrapper}(${characters[start]}`;
        characters[end - 1] += ")";
      }
    },
    CallExpression: redirect,
    NewExpression: redirect,
    Literal(node) {
      const { pattern = "", flags } = node.regex ?? {};
      if (PROPERTY.test(pattern))
        replace(node, `$RegEx(${JSON.stringify(pattern)}, "${flags}")`);
    },
    ImportDeclaration(node) {
      imports.push(code.slice(node.start, node.end));
      replace(node, "");
    },
  });
  return `${characters.join("").replace(/.*/, "export default async function () {")}}\n${imports.join("\n")}`;
}

/** Returns the parts of a statement that may drop a promise, each with its wrapper. */
function discarded(node: Expression): [string, Node][] {
  if (node.type === "UnaryExpression" && node.operator === "void")
    return discarded(node.argument);
  if (node.type === "LogicalExpression") return discarded(node.right);
  if (node.type === "ConditionalExpression")
    return [node.consequent, node.alternate].flatMap(discarded);
  const call = node.type === "ChainExpression" ? node.expression : node;
  if (call.type !== "CallExpression" && call.type !== "NewExpression")
    return [];
  const {
    callee,
    arguments: [first],
  } = call;
  // In a subclass of `Promise`, the wrapper would construct that class again.
  if (callee.type === "Super") return [];
  const isLoop =
    callee.type === "MemberExpression" &&
    callee.property.type === "Identifier" &&
    callee.property.name === "forEach";
  const mayBeAsync =
    first && (first.type === "Identifier" || ("async" in first && first.async));
  return [isLoop && mayBeAsync ? ["$discarding", first] : ["$discard", node]];
}

async function bundle(
  contents: string,
  options: BuildOptions,
): Promise<{ code: string; map: string; imports: string[] }> {
  const { outputFiles, metafile } = await build({
    ...options,
    stdin: {
      contents,
      resolveDir: resolve(".dhow/out"),
      sourcefile: "main.js",
    },
    outfile: ".dhow/out/app.js",
    bundle: true,
    format: "esm",
    target: "es2022",
    // Without this, the bundler would choose a value.
    define: { "process.env.NODE_ENV": "process.env.NODE_ENV" },
    sourcemap: "external",
    sourcesContent: false,
    metafile: true,
    write: false,
    logLevel: "silent",
  }).catch(async (failure: BuildFailure) => {
    if (!failure.errors) throw failure;
    const messages = await formatMessages(
      failure.errors.slice(0, MESSAGES_MAX).map(explain),
      { kind: "error" },
    );
    throw new Error(`${messages.join("")}${failure.errors.length} error(s)`);
  });
  const [map, code] = outputFiles.map((file) => file.text);
  const imports = metafile.outputs[".dhow/out/app.js"].imports.map(
    ({ path }) => path,
  );
  return {
    code,
    map,
    imports: [...new Set(imports.filter((path) => INTERFACE.test(path)))],
  };
}

/** The bundler would advise a build for Node.js. */
function explain(message: Message): Message {
  const name = /^Could not resolve "(.*)"$/.exec(message.text)?.[1] ?? "";
  if (!isBuiltin(name) && !/^(node|bun):/.test(name)) return message;
  const file = message.location?.file ?? "";
  const owner = /.*node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(file)?.[1];
  const importer = owner ? `the package \`${owner}\`` : `\`${file}\``;
  const advice = owner
    ? "Use a package, or an export of it, that runs in browsers or workers."
    : "Use the web platform's APIs, such as `fetch`, `crypto` and `URL`.";
  return {
    ...message,
    text: `${importer} imports \`${name}\`, but a handler has no modules of ${name.startsWith("bun") ? "Bun" : "Node.js"}`,
    notes: [
      advice,
      'A server that listens can run on Node.js instead: set `entry = "npm start"` in dhow.toml.',
    ].map((text) => ({ text, location: null })),
  };
}
