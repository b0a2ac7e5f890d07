// Builds `.dhow/app.wasm`. The arguments are the entry, which may be empty, and the commands.

import { writeFileSync } from "node:fs";
import { componentize } from "@bytecodealliance/componentize-js";
import { bundleAll, bundleProgram } from "./bundle.js";
import { lines, migrations, normalization, properties } from "./tables.js";

/** Returns the module that has the component's exports. */
function mainModule(
  hasEntry: boolean,
  commands: string[],
  code: string,
): string {
  const modules = [
    "dhow/globals",
    "runtime/lines",
    "runtime/process",
    ...(/\.normalize\b/.test(code) ? ["runtime/normalize"] : []),
    ...(/pbkdf2/i.test(code) ? ["dhow/pbkdf2"] : []),
  ];
  return [
    ...modules.map((name) => `import "../src/${name}.ts";`),
    'import { commands } from "../src/runtime/commands.ts";',
    ...commands.map(
      (_, index) => `import command${index} from "./command${index}.js";`,
    ),
    `export const run = commands({${commands.map((file, index) => `${JSON.stringify(file)}: command${index}`)}});`,
    ...(hasEntry
      ? [
          'import { server } from "../src/runtime/server.ts";',
          'import entry from "./entry.js";',
          "export const incomingHandler = await server(entry);",
        ]
      : []),
  ].join("\n");
}

function world(hasEntry: boolean, imports: string[]): string {
  const items = [
    ...imports.map((name) => `import ${name};`),
    "export wasi:cli/run@0.2.10;",
    ...(hasEntry ? ["export wasi:http/incoming-handler@0.2.10;"] : []),
  ];
  return `package local:app;\n\nworld app {\n  ${items.join("\n  ")}\n}\n`;
}

async function build([entry, ...given]: string[]): Promise<void> {
  const commands = given.map((file) => file.replace(/^\.\//, ""));
  const programs = await Promise.all([
    entry ? bundleProgram(entry, "entry") : "",
    ...commands.map((file, index) => bundleProgram(file, `command${index}`)),
  ]);
  const source = programs.join("\n");
  const { code, map, imports } = await bundleAll(
    mainModule(entry !== "", commands, source),
  );
  const tables = {
    $dhowLines: () => lines(code, map),
    $dhowMigrations: migrations,
    $dhowNormalization: normalization,
    $dhowProperties: () => properties(source),
  };
  let text = code;
  for (const [name, compute] of Object.entries(tables)) {
    if (code.includes(name))
      text += `function ${name}() { return ${JSON.stringify(JSON.stringify(await compute()))}; }\n`;
  }
  writeFileSync(".dhow/out/app.js", text);
  writeFileSync(".dhow/wit/world.wit", world(entry !== "", imports));
  const { component } = await componentize({
    sourcePath: ".dhow/out/app.js",
    witPath: ".dhow/wit",
    disableFeatures: ["fetch-event"],
  });
  writeFileSync(".dhow/app.wasm", component);
}

await build(process.argv.slice(2)).catch((error) => {
  console.error(error instanceof Error ? error.message : error);
  process.exitCode = 1;
});
