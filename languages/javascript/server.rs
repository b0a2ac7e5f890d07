//! Programs for Node.js, which run on the runtime in `node/runtime`. Their `entry` is a command, such as `npm start`.

mod packing;
mod sources;

use crate::libraries::Libraries;
use crate::packing::Packer;
use crate::recipe::{Function, IMAGE, Output, Profile, Read, Recipe, SETTINGS};
use crate::settings::Settings;
use crate::templates::File;
use crate::templates::catalog::Layer;
use crate::tools::Tool;
use crate::{Applications, Language};
use serde_json::json;
use std::time::Duration;

pub(super) static LANGUAGE: Language = Language {
    project: Some(("package.json", recipe)),
    libraries: Some(Libraries {
        table: include_str!("server/libraries.toml"),
        direct: super::dependencies,
        graph: super::locks::graph,
        listing: None,
        are_linked: |_| false,
    }),
    applications: Some(Applications {
        rules: concat!(include_str!("server/doctor.toml"), include_str!("doctor-shared.toml")),
        is_entry: Some(is_command),
        is_handler: false,
        home: HOME,
        mounts_hide_files: true,
        sources: |folder, entry| Some(sources::of(folder, entry)),
        ..super::HANDLERS
    }),
    ..Language::new("Node.js", super::templates::TEMPLATES)
};

const HOME: &str = "/app";

const MANAGERS: [&str; 3] = ["npm", "pnpm", "yarn"];

const DRIVER: &str = ".dhow/node/project/build.mjs";

const FILES: Layer = folder!("javascript/node" => "node/");

/// The first build after an installation from source also compiles the runtime, which takes long on a small machine.
const TIMEOUT: Duration = Duration::from_secs(7200);

fn is_command(entry: &str) -> bool {
    entry.split_once(' ').is_some_and(|(program, _)| program == "node" || MANAGERS.contains(&program))
}

fn recipe(text: &str, read: Read<'_>, _: Profile) -> Result<Option<Recipe>, String> {
    let package: serde_json::Value = serde_json::from_str(text).map_err(|err| err.to_string())?;
    let Settings { app, build, .. } = Settings::parse(&read(SETTINGS).unwrap_or_default())?;
    // Otherwise the result of an earlier build would be deployed.
    if build.output.is_none() && build.command.is_some_and(|command| !command.contains(DRIVER)) {
        return Err(format!("with `[app]`, the `command` in {SETTINGS} must end with `node {DRIVER}`"));
    }
    let mut recipe = Recipe::new(&[&format!("node {DRIVER}")], Output::Path(IMAGE.to_owned()));
    recipe.packer = Packer::Embedded(&packing::EMBEDDING);
    recipe.selector = Some(Function(packing::select));
    recipe.timeout = TIMEOUT;
    recipe.tools.push(Tool::program("npm"));
    recipe.ignore.extend(package["scripts"]["build"].is_string().then(|| "/dist/".to_owned()));
    recipe.ignore.push("*.tsbuildinfo".to_owned());
    let app = app.unwrap_or_default();
    let files = Vec::from_iter(FILES.iter().map(|it| it.path));
    let text = json!({"entry": app.entry, "commands": app.commands, "files": files}).to_string();
    let embedded = FILES.iter().map(|it| File { path: it.path, text: it.text.to_owned() });
    recipe.files = embedded.chain([File { path: "node-settings.json", text }]).collect();
    Ok(Some(recipe))
}
