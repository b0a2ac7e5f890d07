//! The build of a Rust component.

use crate::recipe::{Function, IMAGE, Output, Profile, Read, Recipe, Reporter, SETTINGS, table};
use crate::selection;
use crate::settings::{App, Build, Settings};
use crate::templates::File;
use crate::templates::catalog::Layer;
use crate::tools::Tool;
use serde_json::{Value as Tree, json};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Cargo's JSON messages name the result.
pub static CARGO: Reporter = Reporter {
    results: Function(cargo_artifacts),
    command: "cargo build --target wasm32-wasip2 --release",
    output: "target/wasm32-wasip*/release/*.wasm",
};

const DRIVER: &str = ".dhow/rust/build.sh";

/// The first build of a large service takes more than the usual limit on a small machine.
const APPLICATION_TIMEOUT: Duration = Duration::from_secs(3600);

const FILES: [Layer; 2] = [folder!("rust/build" => "rust/"), folder!("rust/runtime" => "rust/runtime/")];

const CARGO_BUILD: &str = "cargo build --target wasm32-wasip2";

/// The release profile without the settings that make a rebuild slow.
const CARGO_DEVELOPMENT: &str = "--profile dhow-dev --config 'profile.dhow-dev.inherits=\"release\"' \
    --config profile.dhow-dev.lto=false --config profile.dhow-dev.incremental=true \
    --config profile.dhow-dev.codegen-units=256";

/// Source lines for traps.
const LINES: &str = "--config 'profile.dhow-dev.debug=\"line-tables-only\"' --config profile.dhow-dev.strip=false";

/// Only the names of functions. Wasmtime reads the lines at every exit, which takes seconds in a large program.
const NAMES: &str = "--config profile.dhow-dev.debug=false --config 'profile.dhow-dev.strip=\"debuginfo\"'";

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
    let flags = |debug: &str| match profile {
        Profile::Development => format!("{CARGO_DEVELOPMENT} {debug}"),
        Profile::Release => "--release".to_owned(),
    };
    let settings = read(SETTINGS).map(|text| Settings::parse(&text)).transpose()?.unwrap_or_default();
    if let Some(app) = settings.app.filter(|app| app.entry.as_deref().is_some_and(super::is_entry)) {
        return application(&app, &settings.build, &flags(NAMES)).map(Some);
    }
    let command = format!("{CARGO_BUILD} {} --message-format json-render-diagnostics", flags(LINES));
    Ok((manifest.contains_key("package") && is_program).then(|| Recipe::new(&[&command], Output::Reported(&CARGO))))
}

fn application(App { entry, commands, include }: &App, build: &Build, profile: &str) -> Result<Recipe, String> {
    // Otherwise the result of an earlier build would be deployed.
    if build.output.is_none() && build.command.as_ref().is_some_and(|command| !command.contains(DRIVER)) {
        return Err(format!(
            "with `[app]`, the `command` in {SETTINGS} must run `sh {DRIVER}` instead of `cargo build`, with the same flags"
        ));
    }
    let output = if include.is_empty() && commands.is_empty() { ".dhow/image/app.wasm" } else { IMAGE };
    let mut recipe = Recipe::new(&[&format!("sh {DRIVER}")], Output::Path(output.to_owned()));
    recipe.selector = (!include.is_empty()).then_some(Function(selection::included));
    recipe.timeout = APPLICATION_TIMEOUT;
    recipe.tools = Tool::of_command(CARGO_BUILD);
    recipe.tools.push(recent_rust());
    let text = json!({"entry": entry, "commands": commands, "include": include, "profile": shlex::split(profile)});
    let embedded = FILES.into_iter().flatten().map(|it| File { path: it.path, text: it.text.to_owned() });
    recipe.files = embedded.chain([File { path: "rust/settings.json", text: text.to_string() }]).collect();
    Ok(recipe)
}

/// The version that `build.sh` demands. rustup applies the folder's `rust-toolchain.toml`, unless it has an override.
fn recent_rust() -> Tool {
    Tool {
        name: "Rust 1.100 or newer".to_owned(),
        check: "test \"$(rustc --version | cut -d. -f2)\" -ge 100".to_owned(),
        install: "rustup toolchain install 1.100.0 --target wasm32-wasip2 && rustup override set 1.100.0  # takes \
                  precedence over rust-toolchain.toml"
            .to_owned(),
    }
}

fn cargo_artifacts(messages: &str, directory: &Path) -> Vec<PathBuf> {
    let manifest = directory.join("Cargo.toml");
    let messages = messages.lines().filter_map(|line| serde_json::from_str::<Tree>(line).ok());
    let own = messages.filter(|message| message["manifest_path"].as_str().map(Path::new) == Some(&manifest));
    let files = own.flat_map(|message| message["filenames"].as_array().cloned().unwrap_or_default());
    files.filter_map(|file| file.as_str().filter(|name| name.ends_with(".wasm")).map(PathBuf::from)).collect()
}
