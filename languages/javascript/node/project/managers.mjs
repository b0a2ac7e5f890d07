// Chooses the package manager by the lock file. None of its commands changes that file.

/**
 * @typedef {object} Manager
 * @property {string} name
 * @property {string} [lock]
 * @property {[string, string]} [fallback] The package and version that provide it if it is not installed.
 * @property {string} all Installs all dependencies.
 * @property {string} [withoutScripts] Its name for `--ignore-scripts`.
 * @property {string} production Installs the production dependencies as plain folders, in a copy of the project.
 */

const LOCKS = [
  ["pnpm", "pnpm-lock.yaml"],
  ["npm", "npm-shrinkwrap.json"],
  ["npm", "package-lock.json"],
  ["yarn", "yarn.lock"],
];

/** @type {Record<string, string>} */
const PNPM_BY_LOCK_VERSION = { 5: "7", 6: "8" };

/**
 * @param {import("./system.mjs").Manifest} manifest
 * @param {(file: string) => string | undefined} read
 * @param {string} entry Decides between several lock files if `packageManager` does not.
 * @returns {Manager}
 */
export function managerOf(manifest, read, entry = "") {
  const [, declared, version] =
    /^(npm|pnpm|yarn)@([\w.-]+)/.exec(manifest.packageManager ?? "") ?? [];
  const present = LOCKS.filter(([, file]) => read(file) !== undefined);
  const [name = declared ?? "npm", lock] =
    present.find(([name]) => name === declared) ??
    present.find(([name]) => name !== "npm" && entry.startsWith(name)) ??
    present[0] ??
    [];
  const [text, pinned] = [
    (lock && read(lock)) ?? "",
    name === declared ? version : undefined,
  ];
  const format = /lockfileVersion\W+(\d+)/.exec(text)?.[1] ?? "";
  if (name === "npm") {
    // The npm that wrote the first format did not install peers.
    const options = `--no-audit --no-fund --loglevel=error${format === "1" ? " --legacy-peer-deps" : ""}`;
    const install = `npm install --no-save ${options}`;
    return {
      name,
      lock,
      all: `${install} --include=dev`,
      production: `${install} --omit=dev --prefix . --ignore-scripts`,
    };
  }
  if (name === "pnpm") {
    const install = `pnpm install ${lock ? "--frozen-lockfile" : "--no-lockfile"} --config.confirm-modules-purge=false`;
    return {
      name,
      lock,
      fallback: [name, pinned ?? PNPM_BY_LOCK_VERSION[format] ?? "10"],
      all: `${install} --prod=false`,
      production: `${install} --prod --config.node-linker=hoisted --ignore-scripts`,
    };
  }
  if (
    text.includes("\n__metadata:") ||
    Number.parseInt(pinned ?? "1", 10) > 1
  ) {
    return {
      name,
      lock,
      fallback: ["@yarnpkg/cli-dist", pinned ?? "4"],
      all: "yarn install --immutable",
      withoutScripts: "--mode=skip-build",
      production:
        "YARN_ENABLE_SCRIPTS=false YARN_NODE_LINKER=node-modules yarn workspaces focus --all --production",
    };
  }
  // The version of Node.js on this machine says nothing about the runtime's.
  const install =
    "yarn install --pure-lockfile --non-interactive --ignore-engines";
  return {
    name,
    lock,
    fallback: [name, pinned ?? "1"],
    all: `${install} --production=false`,
    production: `${install} --production --ignore-scripts`,
  };
}

/**
 * Returns the dependencies whose range the lock file lacks. Only npm and Yarn 1 install such a project.
 * @param {Record<string, string>} dependencies
 * @param {Manager} manager
 * @param {string} text
 * @returns {string[]}
 */
export function unlocked(dependencies, { name, lock }, text) {
  const wanted = Object.entries(dependencies);
  if (lock && name === "npm") {
    const { packages, dependencies: first = {} } = JSON.parse(text);
    const { dependencies: plain, optionalDependencies } = packages?.[""] ?? {};
    const ranges = { ...optionalDependencies, ...plain };
    return wanted
      .filter(([it, range]) => (packages ? ranges[it] !== range : !first[it]))
      .map(([it]) => it);
  }
  if (!text.includes("# yarn lockfile v1")) return [];
  // Packages of a workspace have no entry.
  return wanted
    .filter(([it]) => text.includes(`\n${it}@`) || text.includes(`"${it}@`))
    .filter(([it, range]) => !text.includes(`${it}@${range}`))
    .map(([it]) => it);
}
