//! The build of a Rust component.

use crate::recipe::{Function, Output, Profile, Read, Recipe, Reporter, table};
use serde_json::Value as Tree;
use std::path::{Path, PathBuf};

/// Cargo's JSON messages name the result.
pub static CARGO: Reporter = Reporter {
    results: Function(cargo_artifacts),
    command: "cargo build --target wasm32-wasip2 --release",
    output: "target/wasm32-wasip*/release/*.wasm",
};

const CARGO_BUILD: &str = "cargo build --target wasm32-wasip2";

/// The release profile with source lines for traps, and without the settings that make a rebuild slow.
const CARGO_DEVELOPMENT: &str = "--profile dhow-dev --config 'profile.dhow-dev.inherits=\"release\"' \
    --config 'profile.dhow-dev.debug=\"line-tables-only\"' --config profile.dhow-dev.strip=false \
    --config profile.dhow-dev.lto=false --config profile.dhow-dev.incremental=true \
    --config profile.dhow-dev.codegen-units=256";

/// Replaces `wasm32-wasi`, which Rust 1.84 removed, unless the project selects a toolchain by its version.
pub(super) fn with_current_target(command: &str, read: Read<'_>) -> String {
    let toolchain = read("rust-toolchain.toml").or_else(|| read("rust-toolchain")).unwrap_or_default();
    let is_pinned = command.contains("cargo +1.") || toolchain.contains("1.") || toolchain.contains("nightly-");
    if is_pinned || !command.contains("cargo ") {
        return command.to_owned();
    }
    let words = command.split_inclusive([' ', '/', '=']);
    words
        .map(
            |word| {
                if word.contains("wasm32-wasip") {
                    word.to_owned()
                } else {
                    word.replace("wasm32-wasi", "wasm32-wasip1")
                }
            },
        )
        .collect()
}

pub(super) fn recipe(text: &str, read: Read<'_>, profile: Profile) -> Result<Option<Recipe>, String> {
    let manifest = table(text)?;
    let types = manifest.get("lib").and_then(|lib| lib.get("crate-type").or(lib.get("crate_type"))?.as_array());
    let is_cdylib = types.into_iter().flatten().any(|kind| kind.as_str() == Some("cdylib"));
    let is_program = is_cdylib || manifest.contains_key("bin") || read("src/main.rs").is_some();
    let profile = if profile == Profile::Development { CARGO_DEVELOPMENT } else { "--release" };
    let command = format!("{CARGO_BUILD} {profile} --message-format json-render-diagnostics");
    Ok((manifest.contains_key("package") && is_program).then(|| Recipe::new(&[&command], Output::Reported(&CARGO))))
}

fn cargo_artifacts(messages: &str, directory: &Path) -> Vec<PathBuf> {
    let manifest = directory.join("Cargo.toml");
    let messages = messages.lines().filter_map(|line| serde_json::from_str::<Tree>(line).ok());
    let own = messages.filter(|message| message["manifest_path"].as_str().map(Path::new) == Some(&manifest));
    let files = own.flat_map(|message| message["filenames"].as_array().cloned().unwrap_or_default());
    files.filter_map(|file| file.as_str().filter(|name| name.ends_with(".wasm")).map(PathBuf::from)).collect()
}
