//! Recognizes the kind of a component from its files, and decides how it is built.

use crate::yaml;
use dhow_languages::packing::Packer;
use dhow_languages::recipe::{Output, Profile, Read, Recipe, Recognizer, SETTINGS, Step, table};
use dhow_languages::settings::Settings;
use dhow_languages::tools::Toolchain;
use dhow_languages::{ALL, Language};
use toml::Value;

/// A project file that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{file}: {problem}")]
pub struct RecipeError {
    file: &'static str,
    problem: String,
}

/// The files of tools that build any language. They take precedence over a language's own.
const FRAMEWORKS: [(&str, Recognizer); 2] = [("spin.toml", spin), (".wash/config.yaml", wash)];

const SITE: (&str, Recognizer) = ("index.html", |_, _, _| Ok(Some(Recipe::new(&[], Output::Path(".".to_owned())))));

/// The files that a recipe is derived from.
pub fn project_files() -> impl Iterator<Item = &'static str> {
    [SETTINGS].into_iter().chain(kinds().map(|(file, _)| file))
}

/// The files that make a folder a component, for messages.
pub fn markers() -> String {
    dhow_languages::enumerate(project_files().chain([SITE.0]), "or")
}

/// Returns `None` if the folder is not a component.
pub fn detect(read: Read<'_>, profile: Profile) -> Result<Option<Recipe>, RecipeError> {
    let read = |path: &str| read(path).map(|text| text.trim_start_matches('\u{feff}').to_owned());
    let in_settings = |problem| RecipeError { file: SETTINGS, problem };
    let settings = read(SETTINGS).map(|text| Settings::parse(&text)).transpose().map_err(in_settings)?;
    // A given output is in the directory of the release profile.
    let has_output = settings.as_ref().is_some_and(|settings| settings.build.output.is_some());
    let profile = if has_output { Profile::Release } else { profile };
    let entry = settings.as_ref().and_then(|settings| settings.app.as_ref()?.entry.as_deref());
    let mut found = entry.map_or(Ok(None), |entry| of_entry(entry, &read, profile))?;
    for (file, recognize) in kinds().chain([SITE]) {
        if let Some(text) = read(file).filter(|_| found.is_none()) {
            found = recognize(&text, &read, profile).map_err(|problem| RecipeError { file, problem })?;
        }
    }
    let Some(settings) = settings else { return Ok(found) };
    if found.is_none() && settings.build.command.is_none() && settings.build.output.is_none() {
        return Err(in_settings("the folder has no known project file, so `[build]` needs a `command`".to_owned()));
    }
    let recipe = found.unwrap_or_else(|| Recipe::new(&[], Output::Search));
    Ok(Some(recipe.with_settings(settings, &read)))
}

/// The project files, by precedence.
fn kinds() -> impl Iterator<Item = (&'static str, Recognizer)> {
    FRAMEWORKS.into_iter().chain(ALL.iter().filter_map(|language| language.project))
}

fn of_entry(entry: &str, read: Read<'_>, profile: Profile) -> Result<Option<Recipe>, RecipeError> {
    let (Language { name, project, .. }, applications) = Language::of_entry(entry);
    let Some((file, recognize)) = *project else { return Ok(None) };
    let missing = || format!("`entry` in {SETTINGS} has the form for {name}, which needs this file");
    let text = read(file).or((!applications.needs_project_file).then(String::new)).ok_or_else(missing);
    text.and_then(|text| recognize(&text, read, profile)).map_err(|problem| RecipeError { file, problem })
}

fn spin(text: &str, read: Read<'_>, _: Profile) -> Result<Option<Recipe>, String> {
    let manifest = table(text)?;
    let components: Vec<&Value> = match manifest.get("component") {
        Some(Value::Table(by_name)) => by_name.values().collect(),
        Some(Value::Array(version_1)) => version_1.iter().collect(),
        _ => Vec::new(),
    };
    let mut recipe = Recipe::new(&[], Output::Path("spin.toml".to_owned()));
    recipe.packer = Packer::Spin;
    for component in components {
        let files = component.get("files").and_then(Value::as_array).into_iter().flatten();
        recipe.include.extend(files.filter_map(|it| it.get("source").unwrap_or(it).as_str()).map(str::to_owned));
        let Some(build) = component.get("build") else { continue };
        let commands = match build.get("command") {
            Some(Value::Array(commands)) => commands.iter().collect(),
            command => Vec::from_iter(command),
        };
        for command in commands {
            let command = command.as_str().ok_or("`build.command` must be a string or a list of strings")?;
            let command = Toolchain::all().fold(command.to_owned(), |command, it| (it.modernize)(&command, read));
            let directory = build.get("workdir").and_then(Value::as_str).unwrap_or_default().to_owned();
            recipe.steps.push(Step { command, directory, env: Vec::new() });
        }
        let source = component.get("source").and_then(Value::as_str);
        recipe.ignore.extend(source.map(|source| format!("/{}", source.trim_start_matches("./"))));
    }
    Ok(Some(recipe))
}

fn wash(text: &str, _: Read<'_>, _: Profile) -> Result<Option<Recipe>, String> {
    let config = yaml::read(text).map_err(|err| err.to_string())?.into_iter().next().unwrap_or_default();
    let build = &config["build"];
    let Some(command) = build["command"].as_str() else { return Ok(None) };
    let path = build["component_path"].as_str();
    let mut recipe = Recipe::new(&[command], path.map_or(Output::Search, |path| Output::Path(path.to_owned())));
    let given = build["env"].as_object().into_iter().flatten();
    let given =
        given.map(|(name, value)| (name.clone(), value.as_str().map_or_else(|| value.to_string(), str::to_owned)));
    let own = ("WASH_COMPONENT_PATH".to_owned(), path.unwrap_or("app.wasm").to_owned());
    recipe.steps[0].env = given.chain([own]).collect();
    Ok(Some(recipe))
}

#[cfg(test)]
mod tests;
