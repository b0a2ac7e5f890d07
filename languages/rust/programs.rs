//! Lists the binaries of a Cargo package or workspace.

use crate::sources::{Ask, Compiler, Folder, Program, ROOT, join, regex};
use serde_json::Value as Tree;

/// Cargo names a binary after its target, so its commands need not be read.
pub(super) const COMPILER: Compiler = Compiler { programs, built: |_| None };

/// It downloads nothing. Outside the project, neither its toolchain file nor its `.cargo` applies.
const METADATA: [&str; 8] = [
    "RUSTUP_AUTO_INSTALL=0",
    "cargo",
    "metadata",
    "--no-deps",
    "--offline",
    "--format-version=1",
    "--manifest-path",
    "{root}/Cargo.toml",
];

/// The places at which Cargo finds binaries by itself, with the package's folder and the binary's name.
const USUAL: &str = r"^(?:(.*)/)?src/(?:main|bin/([^/]+?)(?:/main)?)\.rs$";

fn programs(folder: Folder<'_>, ask: Ask<'_>) -> Vec<Program> {
    let metadata: Tree = ask(&METADATA).and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default();
    let targets = metadata["packages"].as_array().into_iter().flatten().filter_map(|it| it["targets"].as_array());
    let listed = targets.flatten().filter(|target| target["kind"][0] == "bin").filter_map(|target| {
        let entry = join("", target["src_path"].as_str()?.strip_prefix(ROOT)?);
        Some(Program { name: target["name"].as_str()?.to_owned(), entry })
    });
    let listed: Vec<_> = listed.collect();
    if !listed.is_empty() {
        return listed;
    }
    let usual = regex(USUAL);
    let program = |path: &String| {
        let groups = usual.captures(path)?;
        let manifest = folder.text(&join(groups.get(1).map_or("", |it| it.as_str()), "Cargo.toml"))?;
        let manifest: toml::Table = toml::from_str(&manifest).unwrap_or_default();
        let name = groups.get(2).map(|it| it.as_str()).or_else(|| manifest.get("package")?.get("name")?.as_str());
        Some(Program { name: name.unwrap_or_default().to_owned(), entry: path.clone() })
    };
    folder.paths.iter().filter(|path| path.ends_with(".rs")).filter_map(program).collect()
}
