//! The build of a JavaScript or TypeScript component.

use super::templates;
use crate::recipe::{BUILD_DIRECTORY, Output, Profile, Read, Recipe, SETTINGS, Setup, Step, fingerprint};
use crate::settings::{App, Settings};
use crate::tools::Tool;
use serde_json::Value as Tree;

pub(super) fn recipe(text: &str, read: Read<'_>, _: Profile) -> Result<Option<Recipe>, String> {
    let package: Tree = serde_json::from_str(text).map_err(|err| err.to_string())?;
    let has_build = package["scripts"]["build"].is_string() && package["workspaces"].is_null();
    if !has_build && read(SETTINGS).is_none() {
        return Ok(None);
    }
    let managers = [("pnpm-lock.yaml", "pnpm"), ("yarn.lock", "yarn")];
    let manager = managers.into_iter().find(|(lock, _)| read(lock).is_some()).map_or("npm", |(_, manager)| manager);
    // The caller has reported invalid settings.
    let mut recipe = match read(SETTINGS).and_then(|text| Settings::parse(&text).ok()?.app) {
        // `include` alone is for the files of a site.
        Some(app) if app.entry.is_some() || !app.commands.is_empty() || app.include.is_empty() => with_adapter(app)?,
        _ => Recipe::new(&[&format!("{manager} run build")], Output::Search),
    };
    recipe.setup = Some(Setup {
        step: Step { command: format!("{manager} install"), ..Step::default() },
        stamp: "node_modules/.dhow-installed",
        input: fingerprint(text),
        virtual_env: None,
    });
    recipe.tools.push(Tool::program("node"));
    Ok(Some(recipe))
}

/// Builds with the adapter's own toolchain, instead of the project's script `build`.
fn with_adapter(App { entry, commands, include }: App) -> Result<Recipe, String> {
    if entry.is_none() && commands.is_empty() {
        return Err(format!("`[app]` in {SETTINGS} needs an `entry` or `commands`"));
    }
    if !include.is_empty() {
        return Err(format!("JavaScript reads no files, so remove `include` from {SETTINGS} and import the data"));
    }
    let files = [entry.as_deref().unwrap_or_default()].into_iter().chain(commands.iter().map(String::as_str));
    let files = shlex::try_join(files).map_err(|err| format!("a path in {SETTINGS} is invalid: {err}"))?;
    let output = Output::Path(format!("{BUILD_DIRECTORY}/app.wasm"));
    let mut recipe = Recipe::new(&[&format!("sh {BUILD_DIRECTORY}/build.sh {files}")], output);
    recipe.files = templates::build_files();
    recipe.tools.push(Tool::program("npm"));
    Ok(recipe)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lock_file_suits_every_registry_and_platform() {
        let lock: Tree = serde_json::from_str(include_str!("build/package-lock.json")).unwrap();
        let packages = lock["packages"].as_object().unwrap();
        for (path, package) in packages {
            assert!(package["resolved"].is_null(), "{path} names a registry");
            for (name, _) in package["optionalDependencies"].as_object().into_iter().flatten() {
                assert!(packages.keys().any(|it| it.ends_with(&format!("node_modules/{name}"))), "{name} is missing");
            }
        }
    }
}
