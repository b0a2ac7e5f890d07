//! Chooses the program to run: the one that the project states, or else a guess that exists.

use super::dockerfile::{Origin, Start, base_name, commands, resolve};
use super::paths::absolute;
use super::shell::{self, COMPUTED};
use super::{Application, rules};
use dhow_languages::sources::{Compiler, Program, Sources, join, regex};
use dhow_types::ColdSort as _;

/// The entries whose imports are followed in search of a server. Further ones are not considered.
const ENTRIES_MAX: usize = 16;

/// The folders of programs that are no part of the product.
const AUXILIARY: &str = r"(^|/)(_?examples?|bench\w*|contrib|e2e|hack|internal|scripts?|tests?|tools?|xtask)(/|$)";

/// The usual names of a project's server.
const SERVER: &str = r"(^|[_-])(server|api|backend|web|app)$";

/// The options of `node` and `python` that take the next word.
const VALUED: [&str; 5] = ["-r", "--require", "--import", "-W", "-X"];

impl Application<'_> {
    /// Sets the entry, its sources and its framework.
    pub(super) fn choose_entry(&mut self, given: Option<&str>) {
        let stated = match &self.support.compiler {
            Some(compiler) => self.stated_program(compiler, given),
            None => self.image().start.as_ref().and_then(|start| self.entry_of(start)),
        };
        let mut entries = match (given, &stated) {
            (Some(entry), _) => vec![entry.to_owned()],
            (None, Some(entry)) => vec![entry.clone()],
            (None, None) if self.support.compiler.is_some() => self.likely_programs(),
            (None, None) => self.other_entries(),
        };
        entries.truncate(ENTRIES_MAX);
        let mut servers = Vec::new();
        for entry in &entries {
            let Some(sources) = Sources::of(self.support, self.folder, entry) else { continue };
            let is_server = !rules::hits(&self.rules.framework, self.folder, &sources).is_empty();
            if self.entry.is_none() || (is_server && servers.is_empty()) {
                self.sources = sources;
                self.entry = Some(entry.clone());
            }
            servers.extend(is_server.then(|| entry.clone()));
            if is_server && self.support.compiler.is_none() {
                break;
            }
        }
        let equals = if servers.is_empty() { entries } else { servers };
        if self.support.compiler.is_some() && equals.len() > 1 {
            self.entry = self.usual_server(&equals);
            self.sources = self
                .entry
                .as_ref()
                .and_then(|it| Sources::of(self.support, self.folder, it))
                .unwrap_or(std::mem::take(&mut self.sources));
        }
        // A command may name a file that only the build makes.
        self.entry = self.entry.take().or(given.filter(|entry| entry.contains(' ')).map(str::to_owned));
        self.is_stated = stated.is_some()
            && stated.as_deref().map(|it| join("", it)) == self.entry.as_deref().map(|it| join("", it));
        self.framework = self.first(&self.rules.framework).map(|hit| hit.value);
    }

    /// The entry that a command starts, if this language can run it and the project has its file.
    fn entry_of(&self, start: &Start) -> Option<String> {
        let command = self.command_text(start)?;
        let entry = self.rules.start.iter().find_map(|rule| rule.apply(&command))?;
        let entry = self.as_module(&entry).unwrap_or(entry);
        Sources::of(self.support, self.folder, &entry).map(|_| entry)
    }

    /// Runs a Python script in the working directory as a module, because the build looks for scripts from the top.
    fn as_module(&self, entry: &str) -> Option<String> {
        let folder = self.in_project("").filter(|folder| !folder.is_empty())?;
        let script = entry.strip_prefix("python ")?.strip_prefix(&folder)?;
        let groups = regex(r"^/(\w+)\.py( .*)?$").captures(script)?;
        let is_hidden = ["", ".py"].iter().any(|ending| self.project.listing.has(&format!("{}{ending}", &groups[1])));
        (!is_hidden).then(|| format!("python -m {}{}", &groups[1], groups.get(2).map_or("", |it| it.as_str())))
    }

    /// The entries of the Procfile and of scripts, and then those that the source suggests.
    fn other_entries(&self) -> Vec<String> {
        let procfile = self.folder.text("Procfile").unwrap_or_default();
        let mut processes: Vec<_> = procfile.lines().filter_map(|line| line.split_once(':')).collect();
        processes.retain(|(name, _)| *name != "release" && !name.starts_with('#'));
        processes.cold_sort_by_key(|(name, _)| *name != "web");
        let declared = processes.into_iter().flat_map(|(_, script)| commands(script).rev());
        let mut entries: Vec<_> = declared.filter_map(|start| self.entry_of(&start)).collect();
        for rule in &self.rules.start {
            let scripts = rule.files(self.folder).unwrap_or_default();
            let texts =
                scripts.iter().flat_map(|(_, text)| commands(text).rev()).filter_map(|it| self.command_text(&it));
            entries.extend(texts.filter_map(|command| rule.apply(&command)));
        }
        entries.extend(self.values(&self.rules.entry));
        entries
    }

    /// Spells a command with the paths that it needs on Dhow. Returns `None` if a shell would compute a part of it.
    pub(super) fn command_text(&self, start: &Start) -> Option<String> {
        let mut words = Some(start.words.clone()).filter(|words| !words.concat().contains(COMPUTED))?;
        let interpreter = self.interpreter_of(words.first()?, start);
        words.splice(..0, interpreter.map(str::to_owned));
        words[0] = base_name(&words[0]).replace("nodejs", "node");
        // In a workspace, the scripts at the top are those of another package.
        let folder = self.image().layout.folder_at(&start.directory, &self.project.listing).unwrap_or_default();
        if matches!(words[0].as_str(), "npm" | "pnpm" | "yarn") && !folder.is_empty() {
            return (!self.project.listing.has(&join(&folder, "package.json"))).then(|| shell::join(&words));
        }
        let mut expects_file = words[0] == "node" || words[0].starts_with("python");
        let mut translated = vec![words[0].clone()];
        for pair in words.windows(2) {
            let value = shell::resolve(&pair[1], &|name| self.image().variable(name));
            expects_file &= !matches!(value.as_str(), "-m" | "-c" | "-e");
            if !expects_file || VALUED.contains(&pair[0].as_str()) {
                translated.push(self.translate(&pair[1]));
            } else if value.starts_with('-') {
                translated.push(self.translate(&value));
            } else if !value.is_empty() {
                translated.push(self.program_file(&value, &start.directory, &folder));
                expects_file = false;
            }
        }
        Some(shell::join(&translated))
    }

    /// The interpreter of a command that names only a script.
    fn interpreter_of(&self, word: &str, start: &Start) -> Option<&'static str> {
        let first_line = match self.image().program(word, &start.directory, &self.project.listing) {
            Some(Origin::Project(path)) => self.folder.text(&path).and_then(|it| Some(it.lines().next()?.to_owned())),
            _ => None,
        };
        let has = |name: &str| first_line.as_ref().is_some_and(|line| line.starts_with("#!") && line.contains(name));
        match word.rsplit_once('.').map_or("", |(_, ending)| ending) {
            "js" | "cjs" | "mjs" => Some("node"),
            "py" => Some("python"),
            _ => ["node", "python"].into_iter().find(|name| has(name)),
        }
    }

    /// The path in the project of the file that an interpreter runs in a directory, which mirrors `folder`.
    fn program_file(&self, word: &str, directory: &str, folder: &str) -> String {
        let path = resolve(directory, word);
        let relative = path.strip_prefix(directory).and_then(|rest| rest.strip_prefix('/'));
        match (self.image().layout.origin(&path, &self.project.listing), relative) {
            (_, Some(relative)) if relative.starts_with("node_modules/") => relative.to_owned(),
            (Some(Origin::Project(own) | Origin::Built { path: Some(own), .. }), _) => own,
            (_, Some(relative)) if !directory.is_empty() || !word.starts_with('/') => join(folder, relative),
            _ => self.in_project(&absolute("", word)).unwrap_or_else(|| word.to_owned()),
        }
    }

    /// The program whose binary the Dockerfile starts. Also lists the project's programs.
    fn stated_program(&mut self, compiler: &Compiler, given: Option<&str>) -> Option<String> {
        if given.is_none() || self.image().start.is_some() {
            self.programs = (compiler.programs)(self.folder, self.host.ask);
        }
        let start = self.image().start.as_ref()?;
        let own = base_name(&start.words[0]);
        let origin = self.image().program(&start.words[0], &start.directory, &self.project.listing);
        let names = [if let Some(Origin::Built { name, .. }) = &origin { name } else { own }, own];
        let built = self.image().runs.iter().rev().find_map(|run| {
            let (output, package) = (compiler.built)(&run.words)?;
            let package = join(run.folder.as_deref().unwrap_or(""), package);
            let program = self.programs.iter().find(|program| join("", &program.entry) == package);
            program.filter(|_| names.contains(&base_name(output)))
        });
        let named = || names.iter().find_map(|name| self.programs.iter().find(|program| program.name == *name));
        let is_product = matches!(origin, Some(Origin::Built { .. })) && !own.ends_with(".sh");
        let only = || match (given, &self.likely_programs()[..]) {
            (Some(entry), _) => Some(entry.to_owned()),
            (None, [entry]) => Some(entry.clone()),
            (None, entries) => self.usual_server(entries),
        };
        built.or_else(named).map(|program| program.entry.clone()).or_else(|| only().filter(|_| is_product))
    }

    /// The entries of the listed programs, without examples and tools if there are others.
    fn likely_programs(&self) -> Vec<String> {
        let auxiliary = regex(AUXILIARY);
        let all = self.programs.iter().map(|program| program.entry.clone());
        let (other, own): (Vec<_>, Vec<_>) = all.partition(|entry| auxiliary.is_match(entry));
        if own.is_empty() { other } else { own }
    }

    /// The program at the top, or else the only one that has the project's name, or the name of a server.
    fn usual_server(&self, entries: &[String]) -> Option<String> {
        let server = regex(SERVER);
        let tests: [&dyn Fn(&Program) -> bool; 3] =
            [&|it| matches!(it.entry.as_str(), "." | "src/main.rs"), &|it| it.name == self.folder.name, &|it| {
                server.is_match(&it.name)
            }];
        tests.iter().find_map(|test| {
            let mut found = self.programs.iter().filter(|it| entries.contains(&it.entry) && test(it));
            found.next().filter(|_| found.next().is_none()).map(|program| program.entry.clone())
        })
    }
}
