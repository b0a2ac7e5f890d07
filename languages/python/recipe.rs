//! The build of a Python component.

use super::{packing, requirements, templates, venv};
use crate::packing::{Packer, WITHHELD};
use crate::recipe::{Function, Output, Profile, Read, Recipe, SETTINGS, Setup, Step, fingerprint, table};
use crate::settings::Settings;
use crate::templates::File;
use std::time::Duration;
use toml::Value;

const TOOLS: &str = include_str!("build/tools.txt");

/// A first build may compile several packages that are written in Rust.
const TIMEOUT: Duration = Duration::from_secs(3600);

pub(super) fn recipe(text: &str, read: Read<'_>, _: Profile) -> Result<Option<Recipe>, String> {
    if read(SETTINGS)
        .is_some_and(|settings| Settings::parse(&settings).is_ok_and(|it| it.app.is_some() && !it.is_for_site()))
    {
        return with_added_adapter(read).map(Some);
    }
    let manifest = table(text)?;
    if !manifest.contains_key("project") && read(SETTINGS).is_none() {
        return Ok(None);
    }
    let listed = manifest.get("project").and_then(|project| project.get("dependencies")?.as_array());
    let mut packages: Vec<&str> = listed.into_iter().flatten().filter_map(Value::as_str).collect();
    if !packages.iter().any(|package| package.starts_with("componentize-py")) {
        packages.extend(TOOLS.lines().find(|line| line.starts_with("componentize-py==")));
    }
    let packages = shlex::try_join(packages).map_err(|err| format!("`project.dependencies`: {err}"))?;
    let command =
        format!("python3 -m venv .venv && .venv/bin/python -m pip install --disable-pip-version-check -- {packages}");
    let steps: &[&str] = match read("wit/deps/python.wit") {
        // The templates' adapter has its own world, and an extension for password hashing.
        Some(_) => &[
            "python3 -I -m base64 -d dhow_wasi/kdf.base64 >.venv/_kdf.abi3.so",
            "componentize-py -d wit -w dhow:python/handler --import-interface-name wasi:http/types@0.2.12=types \
             --import-interface-name wasi:tls/types@0.2.0-draft=tls componentize app -o app.wasm",
        ],
        None => &["componentize-py -d wit -w wasi:http/proxy@0.2.12 componentize app -o app.wasm"],
    };
    let mut recipe = Recipe::new(steps, Output::Search);
    if let Some(adapter) = read("dhow_wasi/files.py") {
        recipe.packer =
            Packer::Embedded(if adapter.contains(WITHHELD) { &packing::COPIED } else { &packing::OUTDATED });
        let include = manifest.get("tool").and_then(|tools| tools.get("dhow")?.get("include")?.as_array());
        recipe.include = include.into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect();
    }
    recipe.setup = Some(Setup {
        input: fingerprint(&command),
        step: Step { command, ..Step::default() },
        stamp: ".venv/.dhow-installed",
        virtual_env: Some(".venv"),
    });
    recipe.tools.push(venv());
    Ok(Some(recipe))
}

/// The script installs the dependencies, copies the files to pack, and runs the compiler.
fn with_added_adapter(read: Read<'_>) -> Result<Recipe, String> {
    let mut recipe = Recipe::new(&["python3 -I .dhow/build.py"], Output::Path(".dhow/app.wasm".to_owned()));
    recipe.packer = Packer::Embedded(&packing::ADDED);
    recipe.selector = Some(Function(packing::select));
    recipe.timeout = TIMEOUT;
    recipe.files = templates::build_files();
    recipe.files.push(File { path: "requirements.txt", text: requirements::python(read)?.join("\n") });
    recipe.files.push(File { path: "pinned.txt", text: requirements::pinned(read).join("\n") });
    // Before `dhow init`, the settings of `dhow doctor` are not in the project.
    recipe.files.push(File { path: "settings.toml", text: read(SETTINGS).unwrap_or_default() });
    recipe.tools.push(venv());
    Ok(recipe)
}
