// Lints the Rust of the Node.js runtime, in the workspace of its build.

import { CACHE } from "../node/runtime/find.mjs";
import { exclusively } from "../node/runtime/make/build.mjs";
import { prepare, TARGET, toolchain } from "../node/runtime/make/program.mjs";
import { Sources } from "../node/runtime/make/sources.mjs";
import { run } from "../node/runtime/make/system.mjs";

await exclusively(`${CACHE}/builders`, async () => {
  const cwd = `${CACHE}/build`;
  prepare(await Sources.fetch(cwd), cwd);
  for (const flags of [
    ["--release", `--target=${TARGET}`],
    ["--package=bytecode"],
  ])
    run(
      [
        "cargo",
        "clippy",
        "--locked",
        "--no-deps",
        ...flags,
        "--",
        "--deny=warnings",
      ],
      { cwd, env: toolchain() },
    );
});
