// Bundles the dashboard into ../dist. The output depends only on the sources and on package-lock.json.
//
//   node build.mjs          writes ../dist/NAME.gz
//   node build.mjs --check  fails if ../dist differs from what the sources produce
//   node build.mjs DIR      writes uncompressed files to DIR
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { build } from "esbuild";
import { gzipSync } from "fflate";

const ROOT = import.meta.dirname;
const DIST = join(ROOT, "../dist");
/** The files that every page loads, and their budget in compressed bytes. */
const FIRST_PAGE = ["index.html", "app.js", "chunk.js", "app.css", "icon.svg"];
const FIRST_PAGE_BYTES_MAX = 100_000;

/** Keeps each file of src/vendor in a bundle of its own, so that a change of the pages leaves the libraries' files alone. */
const vendorBundles = {
  name: "vendor",
  setup(bundler) {
    bundler.onResolve({ filter: /\/vendor\// }, ({ kind, path }) =>
      kind === "dynamic-import" ? { path: `/assets/${basename(path, ".ts")}.js`, external: true } : undefined,
    );
  },
};

const vendors = readdirSync(join(ROOT, "src/vendor")).sort();
const options = {
  absWorkingDir: ROOT,
  outdir: "out",
  bundle: true,
  minify: true,
  format: "esm",
  target: ["es2022", "chrome123", "firefox120", "safari17.5"],
  legalComments: "none",
  metafile: true,
  write: false,
  plugins: [vendorBundles],
};
const builds = await Promise.all([
  // A page that is imported on demand gets its own file. The code that it shares with app.js goes into chunk.js.
  build({ ...options, entryPoints: [{ in: "src/main.tsx", out: "app" }], splitting: true, chunkNames: "[name]" }),
  build({ ...options, entryPoints: vendors.map((f) => ({ in: `src/vendor/${f}`, out: basename(f, ".ts") })) }),
]);
const outputFiles = builds.flatMap((result) => result.outputFiles);

const files = new Map(outputFiles.map((file) => [basename(file.path), file.contents]));
for (const name of ["index.html", "icon.svg"]) files.set(name, readFileSync(join(ROOT, "src", name)));
files.set("licenses.txt", Buffer.from(licenses(builds.flatMap(({ metafile }) => Object.keys(metafile.inputs)))));

const [argument] = process.argv.slice(2);
if (argument && argument !== "--check") {
  write(argument, files);
} else {
  // Unlike Node's zlib, fflate gives the same bytes on every platform and version.
  const packed = new Map([...files].map(([name, bytes]) => [`${name}.gz`, gzipSync(bytes, { level: 9, mem: 12, mtime: 0 })]));
  const first = FIRST_PAGE.reduce((sum, name) => sum + packed.get(`${name}.gz`).length, 0);
  if (first > FIRST_PAGE_BYTES_MAX) fail(`the first page has ${first} bytes, above the budget of ${FIRST_PAGE_BYTES_MAX}`);
  if (argument) compare(packed);
  else {
    for (const name of stored()) if (!packed.has(name)) rmSync(join(DIST, name));
    write(DIST, packed);
  }
  console.log(`first page: ${first} bytes; all files: ${[...packed.values()].reduce((sum, b) => sum + b.length, 0)} bytes`);
}

/** Returns the license texts of the bundled packages, and refuses a license that deny.toml does not allow. */
function licenses(inputs) {
  const list = /^allow = \[([^\]]*)\]/m.exec(readFileSync(join(ROOT, "../../deny.toml"), "utf8"))[1];
  const allowed = [...list.matchAll(/"([^"]+)"/g)].map((match) => match[1]);
  const folders = new Set(inputs.flatMap((path) => /^.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(path) ?? []));
  const sections = [...folders].sort().map((folder) => {
    const { name, version, license } = JSON.parse(readFileSync(join(ROOT, folder, "package.json"), "utf8"));
    if (!allowed.includes(license)) fail(`${name} has the license ${license}, which deny.toml does not allow`);
    const file = readdirSync(join(ROOT, folder)).find((entry) => /^licen[cs]e/i.test(entry));
    if (!file) fail(`${name} has no license file`);
    return `${name} ${version} (${license})\n\n${readFileSync(join(ROOT, folder, file), "utf8").trim()}\n`;
  });
  return ["The Dhow dashboard includes these packages.\n", ...sections].join(`\n${"-".repeat(80)}\n`);
}

function stored() {
  mkdirSync(DIST, { recursive: true });
  return readdirSync(DIST).filter((name) => name.endsWith(".gz"));
}

function compare(packed) {
  const present = stored();
  const same = (name) => present.includes(name) && packed.has(name) && readFileSync(join(DIST, name)).equals(packed.get(name));
  const stale = [...new Set([...present, ...packed.keys()])].filter((name) => !same(name));
  if (stale.length > 0) fail(`dashboard/dist is out of date (${stale.join(", ")}); run \`npm run build\` in dashboard/web`);
}

function write(directory, contents) {
  mkdirSync(directory, { recursive: true });
  for (const [name, bytes] of contents) writeFileSync(join(directory, name), bytes);
}

function fail(message) {
  console.error(`error: ${message}`);
  process.exit(1);
}
