// Chooses the package manager by the lock file. None of its commands changes that file.

/**
 * @typedef {object} Manager
 * @property {string} name
 * @property {string} [lock]
 * @property {[string, string]} [fallback] The package and version that provide it if no suitable one is installed.
 * @property {[number, number]} [majors] The first and last suitable major version.
 * @property {boolean} [updatesCopy] Whether `production` needs manifests without `devDependencies`, and updates its lock file.
 * @property {string} all Installs all dependencies.
 * @property {string} [withoutScripts] Its name for `--ignore-scripts`.
 * @property {string} production Installs the production dependencies as plain folders, in a copy of the project.
 */

export const LOCKS = [
  ["pnpm", "pnpm-lock.yaml"],
  ["npm", "npm-shrinkwrap.json"],
  ["npm", "package-lock.json"],
  ["yarn", "yarn.lock"],
];

/** @type {Record<string, string>} */
const PNPM_BY_LOCK_VERSION = { 5: "7", 6: "8" };

/** @type {Record<string, string>} */
const YARN_BY_LOCK_VERSION = { 4: "2", 5: "3", 6: "3" };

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
    const exact = pinned ?? PNPM_BY_LOCK_VERSION[format];
    const install = `pnpm install ${lock ? "--frozen-lockfile" : "--no-lockfile"} --config.confirm-modules-purge=false`;
    return {
      name,
      lock,
      fallback: [name, exact ?? "10"],
      majors: majorsOf(exact, lock ? 9 : 7),
      all: `${install} --prod=false`,
      production: `${install} --prod --config.node-linker=hoisted --ignore-scripts`,
    };
  }
  if (
    text.includes("\n__metadata:") ||
    Number.parseInt(pinned ?? "1", 10) > 1
  ) {
    const [, revision] = /\n__metadata:\s+version: (\d+)/.exec(text) ?? [];
    const exact = pinned ?? YARN_BY_LOCK_VERSION[revision];
    return {
      name,
      lock,
      fallback: ["@yarnpkg/cli-dist", exact ?? "4"],
      majors: majorsOf(exact, 4),
      all: lock ? "yarn install --immutable" : "yarn install",
      withoutScripts: exact?.startsWith("2")
        ? "--skip-builds"
        : "--mode=skip-build",
      // `workspaces focus` needs a plugin before Yarn 4, and does not check the lock file.
      production:
        "touch yarn.lock && YARN_ENABLE_SCRIPTS=false YARN_ENABLE_IMMUTABLE_INSTALLS=false YARN_NODE_LINKER=node-modules yarn install",
      updatesCopy: true,
    };
  }
  // The version of Node.js on this machine says nothing about the runtime's.
  const install =
    "yarn install --pure-lockfile --non-interactive --ignore-engines";
  return {
    name,
    lock,
    fallback: [name, pinned ?? "1"],
    majors: [1, 1],
    all: `${install} --production=false`,
    production: `${install} --production --ignore-scripts`,
  };
}

/** @type {(version: string | undefined, oldest: number) => [number, number]} */
function majorsOf(version, oldest) {
  const major = Number.parseInt(version ?? "", 10);
  return major ? [major, major] : [oldest, Infinity];
}

/**
 * Returns the dependencies from a registry whose range the lock file lacks. Only npm and Yarn 1 install such a project.
 * @param {Record<string, string>} dependencies
 * @param {Manager} manager
 * @param {string} text
 * @param {string} folder That of the package which has them.
 * @returns {string[]}
 */
export function unlocked(dependencies, { name, lock }, text, folder = ".") {
  const wanted = Object.entries(dependencies);
  if (lock && name === "npm") {
    const { packages, dependencies: first = {} } = JSON.parse(text);
    const own = packages?.[folder === "." ? "" : folder];
    if (!own && folder !== ".") return [];
    const ranges = { ...own?.optionalDependencies, ...own?.dependencies };
    return wanted
      .filter(([it, range]) =>
        packages ? ranges[it] !== range : !allows(range, first[it]?.version),
      )
      .map(([it]) => it);
  }
  if (!text.includes("# yarn lockfile v1")) return [];
  const locked = requestsIn(text);
  return wanted
    .filter(([it, range]) => !locked.includes(`${it}@${range}`))
    .map(([it]) => it);
}

/**
 * npm's first format has no ranges. This notices the usual change, which raises the start of a range.
 * @param {string} range
 * @param {string} [version]
 */
function allows(range, version) {
  const start = /^(?:[~^]|>=)?(\d+\.\d+\.\d+)$/.exec(range)?.[1] ?? "";
  return version && start.localeCompare(version, "en", { numeric: true }) <= 0;
}

/**
 * Returns each `NAME@RANGE` in a lock file of Yarn.
 * @param {string} text
 * @returns {string[]}
 */
export function requestsIn(text) {
  const lines = text.replaceAll('"', "").match(/^[^\s#].*@.*(?=:\r?$)/gm) ?? [];
  return lines.flatMap((line) => line.split(", "));
}
