//! Parses `dhow.toml`, which overrides how a component is built.

use crate::docker::Patterns;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::Path;

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    pub name: Option<String>,
    /// If present, the build adds the language's adapter.
    pub app: Option<App>,
    pub build: Build,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct App {
    /// Go's main package, a JavaScript handler's main file, the command of a Node.js program, or Python's `module:application`.
    pub entry: Option<String>,
    /// The JavaScript files that a container's `command` can run.
    pub commands: Vec<String>,
    /// Patterns of data files to pack.
    pub include: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Build {
    pub command: Option<String>,
    pub output: Option<String>,
    /// The variables of the build's commands.
    pub env: BTreeMap<String, String>,
    /// Patterns of the files that an image may have. If present, the build also obeys `.dockerignore`.
    pub sources: Option<Vec<String>>,
    pub watch: Vec<String>,
    pub ignore: Vec<String>,
    pub timeout_seconds: Option<u32>,
}

impl Settings {
    /// Whether `[app]` only includes files in the output of the project's own command, and so asks for no adapter.
    pub(super) fn is_for_site(&self) -> bool {
        let outputs = self.build.output.as_deref().map_or_else(|| vec!["dist", "build"], |output| vec![output]);
        let here = Path::new(".");
        let is_output = |file: &String| outputs.iter().any(|output| here.join(file).starts_with(here.join(output)));
        let is_only_output =
            |app: &App| app.entry.is_none() && !app.include.is_empty() && app.include.iter().all(is_output);
        self.build.command.as_ref().is_some_and(|it| !it.contains(".dhow/"))
            && self.app.as_ref().is_some_and(is_only_output)
    }

    pub fn parse(text: &str) -> Result<Self, String> {
        let settings: Self = toml::from_str(text).map_err(|err| err.to_string().trim_end().to_owned())?;
        let Build { output, watch, ignore, timeout_seconds, sources, env, .. } = &settings.build;
        for pattern in watch.iter().chain(ignore).chain(output) {
            if pattern.trim().is_empty() || pattern.contains('\\') {
                return Err(format!(
                    "`{pattern}` is not a path: it must not be empty, and must use `/` between folders"
                ));
            }
            glob::Pattern::new(pattern).map_err(|err| format!("`{pattern}` is not a valid pattern: {}", err.msg))?;
        }
        Patterns::of_sources(sources.as_deref().unwrap_or_default()).map_err(|it| format!("`sources`: {it}"))?;
        let is_invalid =
            |name: &str, value: &str| name.is_empty() || name.contains(['=', '\0']) || value.contains('\0');
        if let Some((name, _)) = env.iter().find(|(name, value)| is_invalid(name, value)) {
            return Err(format!("`{name}` in `env` is not a valid variable"));
        }
        if *timeout_seconds == Some(0) {
            return Err("`timeout-seconds` must be at least 1".to_owned());
        }
        Ok(settings)
    }
}
