//! The build of a Go component.
//!
//! With `[app]`, a Go program runs the compiler, because the overlay depends on the toolchain's own files.

use crate::packing::Packer;
use crate::recipe::{Function, IMAGE, Output, Profile, Read, Recipe, SETTINGS};
use crate::selection;
use crate::settings::Settings;
use crate::templates::File;
use crate::templates::catalog::Layer;
use serde_json::json;

const PROGRAM: &str = ".dhow/go/build.go";

const FILES: [Layer; 4] = [
    folder!("go/build" => "go/"),
    folder!("go/packages" => "go/packages/"),
    folder!("go/runtime/std" => "go/std/"),
    layer!("go/runtime" => "go/": "handler.go"),
];

pub(super) fn recipe(text: &str, read: Read<'_>, _: Profile) -> Result<Option<Recipe>, String> {
    let settings = read(SETTINGS).map(|text| Settings::parse(&text)).transpose()?.unwrap_or_default();
    let Some(app) = settings.app.as_ref().filter(|_| !settings.is_for_site()) else {
        let command = match text.contains("bytecodealliance/componentize-go") {
            true => "go tool componentize-go build -o app.wasm",
            false => "GOOS=wasip1 GOARCH=wasm go build -o app.wasm",
        };
        return Ok(Some(Recipe::new(&[command], Output::Search)));
    };
    // Otherwise the result of an earlier build would be deployed.
    if settings.build.output.is_none() && settings.build.command.is_some_and(|command| !command.contains(PROGRAM)) {
        return Err(format!(
            "with `[app]`, the `command` in {SETTINGS} must run `go run {PROGRAM}` instead of `go build`, with the same flags"
        ));
    }
    let output = if app.include.is_empty() && app.commands.is_empty() { ".dhow/image/app.wasm" } else { IMAGE };
    let mut recipe = Recipe::new(&[&format!("go run {PROGRAM}")], Output::Path(output.to_owned()));
    recipe.packer = Packer::Compiler;
    recipe.selector = (!app.include.is_empty()).then_some(Function(selection::included));
    // The program itself runs on this machine.
    recipe.steps[0].env = ["GOOS", "GOARCH"].map(|name| (name.to_owned(), String::new())).to_vec();
    let entry = app.entry.as_deref().unwrap_or(".");
    let text = json!({"entry": entry, "commands": app.commands, "include": app.include}).to_string();
    let embedded = FILES.into_iter().flatten().map(|it| File { path: it.path, text: it.text.to_owned() });
    recipe.files = embedded.chain([File { path: "go/settings.json", text }]).collect();
    Ok(Some(recipe))
}
