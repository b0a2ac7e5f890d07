//! Assembles the files and the output of `dhow init`.

use super::Application;
use super::container::for_kubernetes;
use super::dockerfile::{Image, Start, commands};
use super::paths::absolute;
use super::report::Report;
use super::rules::Hit;
use super::shell::{self, COMPUTED};
use dhow_languages::recipe::SETTINGS;
use dhow_languages::templates::File;
use dhow_languages::templates::existing::{Job, Needs, list, quoted};
use std::collections::BTreeMap;

/// Signs that an application takes variables from `.env`.
const ENV_FILES: [&str; 4] = [".env", ".env.example", ".env.sample", ".example.env"];

/// The result of `dhow init`.
pub struct Adoption {
    /// The recognized properties, as labels and values.
    pub facts: Vec<(&'static str, String)>,
    pub settings: File,
    pub manifests: Vec<File>,
    /// The places that must change, or be checked, before the databases outlive a Pod.
    pub changes: Vec<String>,
    pub report: Report,
}

impl Application<'_> {
    /// Returns `None` without an entry.
    pub fn adoption(&self) -> Option<Adoption> {
        let entry = self.entry.as_ref()?;
        let mut report = Report::default();
        let (folders, mounts) = self.volumes(&mut report);
        let paths: Vec<_> = mounts.iter().map(|mount| mount.path.as_str()).collect();
        let include = self.outside_of(&folders, self.wanted_files());
        let ports = self.ports();
        let database = self.first(&self.rules.postgres);
        let migration = self.migration(entry, &mut report);
        let mut variables = self.variables(&paths, &mut report);
        let arguments = self.arguments(&mut variables, &mut report);
        let job = migration.as_ref().map(|(command, _)| self.job(command, &mut variables, &mut report));
        let sources = self.build_sources(migration.is_some(), &paths);
        self.report_image(&paths, &mut report);
        self.report_kept_settings(&include, &mut report);

        let unknown = if ports.is_empty() { "none found, so there is no Service" } else { "a program that listens" };
        let mut facts = vec![("name", self.name.clone()), ("language", self.language.name.to_owned())];
        let Image { path, stage, .. } = self.image();
        let stage = if stage.is_empty() { String::new() } else { format!(" (stage {stage})") };
        facts.extend((!path.is_empty()).then(|| ("dockerfile", format!("{path}{stage}"))));
        facts.push(("server", self.framework.as_deref().unwrap_or(unknown).to_owned()));
        facts.push(("entry", entry.clone()));
        facts.extend((!arguments.is_empty()).then(|| ("arguments", list(&arguments))));
        let directory = Some(self.directory.as_str()).filter(|it| *it != self.home());
        facts.extend(directory.map(|it| ("directory", it.to_owned())));
        facts.extend(ports.iter().map(|(port, origin)| ("port", format!("{port} ({origin})"))));
        facts.extend(include.iter().map(|pattern| ("include", pattern.clone())));
        let fact = |label, hit: &Hit| (label, format!("{} ({})", hit.value, hit.place));
        facts.extend(folders.iter().map(|hit| fact("volume", hit)));
        facts.extend(database.iter().map(|hit| fact("database", hit)));
        facts
            .extend(migration.iter().map(|(it, place)| ("migration", format!("{} ({place})", shell::join(&it.words)))));
        facts.extend(
            (!variables.is_empty()).then(|| ("variables", Vec::from_iter(variables.keys().cloned()).join(", "))),
        );
        let advice = format!(".env is not packed: put those that it needs into the Secret `{}-env`", self.name);
        facts.extend(ENV_FILES.iter().find_map(|file| self.folder.text(file)).map(|_| ("variables", advice)));

        let needs = Needs {
            name: &self.name,
            language: self.language,
            ports: ports.iter().map(|(port, _)| *port).collect(),
            arguments,
            directory,
            variables,
            has_sqlite: self.first(&self.rules.sqlite).is_some(),
            mounts,
            has_postgres: database.is_some(),
            migration: job,
        };
        let text =
            self.settings(entry, migration.as_ref().map(|(command, _)| command), &include, &sources, &mut report);
        let settings = File { path: SETTINGS, text };
        Some(Adoption {
            facts,
            settings,
            manifests: needs.manifests(),
            changes: self.database_changes(&needs.mounts),
            report,
        })
    }

    fn job(&self, command: &Start, variables: &mut BTreeMap<String, String>, report: &mut Report) -> Job {
        let mut words = command.words.clone();
        // The Job starts in the program's directory, and its script is named from the top of the project.
        if let Some(script) = words.get_mut(1).filter(|it| self.directory != self.home() && it.ends_with(".py")) {
            *script = absolute(self.home(), script);
        }
        let mut spell = |word: &String| for_kubernetes(word, variables, report);
        let own = command.variables.iter().map(|(name, value)| (name.clone(), spell(value))).collect();
        Job { command: words.iter().map(spell).collect(), variables: own }
    }

    /// The text of `dhow.toml`.
    fn settings(
        &self,
        entry: &str,
        migration: Option<&Start>,
        include: &[String],
        sources: &[String],
        report: &mut Report,
    ) -> String {
        let mut text = format!("name = {}\n", quoted(&self.name));
        if self.is_plain_server() && include.is_empty() {
            return text;
        }
        text.push_str(&format!("\n[app]\nentry = {}\n", quoted(entry)));
        let script = migration.filter(|_| self.support.command_prefix.is_some()).and_then(|it| it.words.get(1..2));
        text.extend(script.map(|script| format!("commands = {}\n", list(script))));
        text.extend((!include.is_empty()).then(|| format!("include = {}\n", list(include))));
        text.push_str(&format!("\n[build]\nsources = {}\n", list(sources)));
        let variables =
            self.build_variables(report).into_iter().map(|(name, value)| format!("{name} = {}", quoted(&value)));
        let variables: Vec<_> = variables.collect();
        text.extend((!variables.is_empty()).then(|| format!("env = {{ {} }}\n", variables.join(", "))));
        text
    }

    /// The variables with which the Dockerfile runs a package's `build` script, except for those of its own layout.
    fn build_variables(&self, report: &mut Report) -> BTreeMap<String, String> {
        let is_build = |words: &[String]| {
            matches!(words[0].as_str(), "npm" | "pnpm" | "yarn") && words.iter().any(|word| word.starts_with("build"))
        };
        let run = self.image().runs.iter().find(|run| is_build(&run.words) && self.support.command_prefix.is_some());
        let is_portable = |(name, value): &(String, String)| {
            shell::assignment(&format!("{name}=")).is_some()
                && !super::container::is_of_tools(name)
                && !value.starts_with('/')
                && !value.contains([COMPUTED, '\0'])
        };
        let all = run.into_iter().flat_map(|run| run.variables.clone()).filter(is_portable);
        let (secret, public): (BTreeMap<_, _>, _) =
            all.partition(|(name, value)| super::container::is_secret(name, value));
        for name in secret.keys().filter(|name| !self.image().variables.contains_key(*name)) {
            report.ask(format!("Does the build need `{name}`? It may be a secret, so set it in your shell"));
        }
        public
    }

    /// Adds the Dockerfile's lines that have no counterpart.
    fn report_image(&self, volumes: &[&str], report: &mut Report) {
        let image = self.image();
        image.omissions.iter().for_each(|omission| report.omit(omission.clone()));
        image.questions.iter().for_each(|question| report.ask(question.clone()));
        if let Some(start) = image.start.as_ref().filter(|_| !self.is_stated) {
            let reason = match start.words.concat().contains(COMPUTED) {
                true => {
                    "A shell decides a part of this command, so `entry` is a guess. Add the arguments that it needs"
                }
                false => "The program starts with `entry` instead of this command. Check that they do the same",
            };
            report.omit_step(start, reason);
        }
        let file = self
            .entry
            .iter()
            .filter_map(|it| it.strip_prefix("node ")?.split(' ').find(|it| !it.starts_with('-')))
            .next();
        if let Some(entry) = self.entry.as_ref().filter(|_| file.is_some() && image.takes_arguments) {
            let spell = |word: String| for_kubernetes(&word, &mut BTreeMap::new(), &mut Report::default());
            let command = list(&Vec::from_iter(commands(entry).flat_map(|start| start.words).map(spell)));
            report
                .ask(format!("Do you pass `args`? On Dhow they replace the script, so also set `command: {command}`"));
        }
        let has_source = self.sources.files.first().is_some_and(|(path, _)| path != "package.json");
        if let Some(file) = file.filter(|it| !has_source && !it.starts_with("node_modules/")) {
            report.ask(format!(
                "Does the `build` script make `{file}`? No source for it was found. If not, change `entry`"
            ));
        }
        let folder = self.mirrored_folder().map(|folder| absolute(self.home(), &folder));
        if let Some(folder) = folder.filter(|it| *it != self.directory && self.support.compiler.is_none()) {
            let reason =
                format!("The files of the working directory are in `{folder}`, but the program starts above them");
            report.omit(image.omission(image.directory.1.max(1), reason));
        }
        self.report_copies(volumes, report);
    }

    /// `dhow init` changes no file, so the user must add what an existing `dhow.toml` lacks.
    fn report_kept_settings(&self, include: &[String], report: &mut Report) {
        let is_missing = |pattern: &&String| !self.include.iter().any(|own| super::files::matches(own, pattern));
        let missing: Vec<_> = include.iter().filter(is_missing).cloned().collect();
        if self.is_adopted && !missing.is_empty() {
            report.ask(format!("Does the program read {}? `include` in your {SETTINGS} lacks that", list(&missing)));
        }
    }
}
