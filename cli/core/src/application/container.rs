//! Translates the working directory, variables, arguments and ports of a Dockerfile.
//!
//! Dhow has the project's files in one place, wherever the Dockerfile puts them, so the paths in values change.

use super::Application;
use super::dockerfile::{Origin, resolve};
use super::paths::absolute;
use super::report::Report;
use super::shell::{self, COMPUTED, Part};
use dhow_languages::sources::{is_within, parent, regex};
use dhow_languages::templates::existing::Port;
use std::collections::{BTreeMap, BTreeSet};

/// The port of an application that names none.
const PORT_DEFAULT: u16 = 8080;

/// The ports that an image exposes beside the one of its web server.
const SIDE_PORTS: [u16; 2] = [22, 443];

/// The ports of a Service. Further ones are left out.
const PORTS_MAX: usize = 100;

/// The option with which a command names its port.
const PORT_OPTION: &str = r" (?:--port[ =]|(?:--bind|-b)[ =]\S*:)(\d+)(?: |$)";

/// An absolute path within a value, and the text before it.
const PATH: &str = r"(^|[=:,\s]|file://|:///)(/[\w.@-][\w./@-]*)";

/// The ending of a SQLite database.
const DATABASE: &str = r"\.(db|sqlite3?)$";

/// The variables that name a folder for a program's data.
const DATA_VARIABLE: &str = r"(^|_)(DATA|STATE|STORAGE|UPLOADS?)_(DIR|DIRECTORY|FOLDER|ROOT)$";

/// The variables that configure only the tools of a Docker image.
const OF_TOOLS: &str = r"^(PATH|VIRTUAL_ENV|DEBIAN_FRONTEND|GO(OS|ARCH|PATH|PROXY|FLAGS|111MODULE)|(CARGO|CGO|COREPACK|NPM_CONFIG|PIP|PIPENV|PNPM|POETRY|UV)_\w+)$";

/// The variables that hold a password or a key, by their names or as a part of a URL.
const SECRET: &str =
    r"(?i)^(\w*_)?(APIKEY|KEY|PASS|PASSWD|PASSWORD|SALT|SECRET|TOKEN)=[^/]|=\w[\w+]*://[^/@:]*:[^/@]+@";

/// The settings and commands that are meant for development.
const DEVELOPMENT: &str = r"(?i)^(\w+_ENV|ENV|ENVIRONMENT)=dev(elopment)?$|^(\w+_)?DEBUG=(1|true)$|^\w+_MODE=debug$|^--(dev|debug)$|^(npm|pnpm|yarn) (run )?(start:)?dev\b";

impl Application<'_> {
    /// The directory that mirrors the Dockerfile's, as far as the language's build can start a program there.
    pub(super) fn mirrored_directory(&self) -> String {
        let folder = self.mirrored_folder().filter(|folder| match self.support.compiler {
            Some(_) => true,
            None => self.support.command_prefix.is_none() && !folder.contains('/'),
        });
        absolute(self.home(), &folder.unwrap_or_default())
    }

    /// Corrects the working directory once the entry is known.
    pub(super) fn settle_directory(&mut self) {
        let own = self.image().working_directory();
        if self.support.compiler.is_none() {
            let names_script = |entry: &String| entry.split(' ').nth(1).is_some_and(|word| word.ends_with(".py"));
            if self.entry.as_ref().is_some_and(names_script) {
                self.directory = self.home().to_owned();
            }
        } else if !own.is_empty() && !own.contains(COMPUTED) {
            let needed =
                if self.mirrored_folder().is_some() { self.wanted_files() } else { self.read_files(Vec::new()) };
            if needed.is_empty() {
                self.directory = own.to_owned();
            }
        }
    }

    /// The project's folder whose files the Dockerfile has in its working directory.
    pub(super) fn mirrored_folder(&self) -> Option<String> {
        self.image().layout.folder_at(self.image().working_directory(), &self.project.listing)
    }

    /// The place on Dhow of a path in the Dockerfile's image.
    pub(super) fn place_of(&self, path: &str) -> String {
        let image = self.image();
        let listing = &self.project.listing;
        let directory = image.working_directory();
        let is_in_volume = image.volumes.iter().any(|(volume, _)| is_within(path, volume));
        let is_kept = directory == self.directory && self.support.compiler.is_some();
        let relative = path.strip_prefix(directory).filter(|_| is_within(path, directory) && !directory.is_empty());
        match (image.layout.origin(path, listing), relative) {
            (Some(Origin::Project(own)), _) if listing.is_file(&own) => absolute(self.home(), &own),
            (_, Some(_)) if is_kept => path.to_owned(),
            (Some(Origin::Project(own)), _) if !is_in_volume => absolute(self.home(), &own),
            (_, Some(relative)) => format!("{}{relative}", self.directory),
            _ => path.to_owned(),
        }
    }

    /// Rewrites the paths in an argument or in a variable's value.
    pub(super) fn translate(&self, word: &str) -> String {
        let mut translated = word.to_owned();
        for (range, path) in self.paths_in(word).into_iter().rev() {
            let own = self.place_of(&path);
            if own != absolute(&self.directory, &word[range.clone()]) {
                let slash = if own.is_empty() || word[range.clone()].ends_with('/') { "/" } else { "" };
                translated.replace_range(range, &format!("{own}{slash}"));
            }
        }
        translated
    }

    /// The absolute paths in a word, or else the relative path of a file of the project, as paths in the image.
    fn paths_in(&self, word: &str) -> Vec<(std::ops::Range<usize>, String)> {
        let found = self.project.path_pattern.captures_iter(word).filter_map(|groups| groups.get(2));
        let mut paths: Vec<_> = found.map(|it| (it.range(), resolve("", it.as_str()))).collect();
        let start = word.rfind('=').map_or(0, |at| at + 1);
        let path = resolve(self.image().working_directory(), &word[start..]);
        let origin = self.image().layout.origin(&path, &self.project.listing);
        if paths.is_empty() && matches!(origin, Some(Origin::Project(own)) if self.project.listing.is_file(&own)) {
            paths.push((start..word.len(), path));
        }
        paths
    }

    /// The folders in the image for a database file or for data that its command or its variables name, with their origins.
    pub(super) fn data_folders(&self) -> Vec<(String, String)> {
        let image = self.image();
        let [database, variable] = [DATABASE, DATA_VARIABLE].map(regex);
        let values = self.variable_names().into_iter().filter_map(|name| Some((name, image.variable(name)?)));
        let words = image.command.iter().chain(image.start.iter().flat_map(|start| &start.words));
        let mut folders = Vec::new();
        for (name, value) in values.chain(words.map(|word| ("", word.clone()))) {
            let place = image.variables.get(name).map_or(image.path.clone(), |(_, line)| image.place(*line));
            for (_, path) in self.paths_in(&value) {
                let folder = if database.is_match(&path) {
                    Some(parent(&path))
                } else {
                    variable.is_match(name).then_some(&*path)
                };
                let is_copied = matches!(image.layout.origin(&path, &self.project.listing), Some(Origin::Project(it)) if self.project.listing.is_file(&it));
                folders.extend(folder.filter(|_| !is_copied).map(|folder| (folder.to_owned(), place.clone())));
            }
        }
        folders
    }

    /// The paths in the image that its command and its variables name.
    pub(super) fn named_paths(&self) -> BTreeSet<String> {
        let image = self.image();
        let tools = regex(OF_TOOLS);
        let arguments = image.start.iter().filter(|_| self.is_stated).flat_map(|start| &start.words[1..]);
        let arguments = arguments.map(|word| shell::resolve(word, &|name| image.variable(name)));
        let names = self.variable_names().into_iter().filter(|name| !tools.is_match(name) && *name != "HOME");
        let words = arguments.chain(names.filter_map(|name| image.variable(name)));
        words.flat_map(|word| self.paths_in(&word)).map(|(_, path)| path).collect()
    }

    fn variable_names(&self) -> BTreeSet<&str> {
        let exported = self.image().start.iter().flat_map(|start| start.variables.keys());
        self.image().variables.keys().chain(exported).map(String::as_str).collect()
    }

    /// The variables of the program, except `PORT`. `volumes` are its mount paths.
    pub(super) fn variables(&self, volumes: &[&str], report: &mut Report) -> BTreeMap<String, String> {
        let image = self.image();
        let [tools, valid, development] = [OF_TOOLS, r"^[A-Za-z_][\w.-]{0,252}$", DEVELOPMENT].map(regex);
        let mut variables = BTreeMap::new();
        for name in self.variable_names() {
            let value = image.variable(name).unwrap_or_default();
            let reason = match name {
                "PORT" if value.parse::<u16>().is_ok() => continue,
                _ if is_secret(name, &value) => {
                    report.ask(format!("Which value should `{name}` have? That of the Dockerfile is left out. Put your own into the Secret `{}-env`", self.name));
                    continue;
                }
                _ if tools.is_match(name) => "These set variables of tools that the container does not have",
                _ if !valid.is_match(name) || value.contains('\0') => "These variables are not valid in Kubernetes",
                _ if value.contains(COMPUTED) => {
                    "These variables are left out, because only a build or a shell knows their values"
                }
                _ => {
                    variables.insert(name.to_owned(), self.translate(&value));
                    continue;
                }
            };
            let stated = image.variables.get(name).map(|(_, line)| (image.path.as_str(), *line));
            let (file, line) =
                stated.or(image.start.as_ref().map(|it| (it.file.as_str(), it.line))).unwrap_or_default();
            report.omit(super::Omission::new(file, line, name, reason));
        }
        // Docker takes the home directory from the image's accounts.
        let home = volumes.iter().find_map(|path| regex(r"^(/root|/home/[^/]+)/\.").captures(path)?.get(1));
        if let Some(home) = home.filter(|_| !variables.contains_key("HOME")) {
            variables.insert("HOME".to_owned(), home.as_str().to_owned());
        }
        let settings = variables.iter().map(|(name, value)| format!("{name}={value}")).chain(self.entry.clone());
        let arguments = image.start.iter().filter(|_| self.is_stated).flat_map(|start| start.words.clone());
        let scripts =
            if self.entry.as_deref() == Some("npm start") { self.values(&self.rules.script) } else { Vec::new() };
        let settings = settings.chain(arguments).chain(scripts.iter().flat_map(|it| it.split(' ')).map(str::to_owned));
        for setting in settings.filter(|it| development.is_match(it)) {
            report.ask(format!("`{setting}` is a setting for development. Should the application run with it?"));
        }
        variables
    }

    /// The arguments of a compiled program. Those of other languages are a part of `entry`.
    pub(super) fn arguments(&self, variables: &mut BTreeMap<String, String>, report: &mut Report) -> Vec<String> {
        let start = self.image().start.as_ref().filter(|_| self.is_stated && self.support.compiler.is_some());
        let Some(start) = start else { return Vec::new() };
        let is_option = |word: &str| word.starts_with('-') && !word.contains('=');
        let mut words = start.words.clone();
        // A list of further options may end the command.
        if matches!(&words[..], [.., before, last] if *last == COMPUTED.to_string() && !is_option(before)) {
            report.omit_step(start, "A shell computes the last arguments, which are left out");
            words.pop();
        }
        if words.concat().contains(COMPUTED) {
            report.omit_step(start, "A shell computes these arguments. Give the container `args`");
            return Vec::new();
        }
        // A variable that is not set gives no word, unless it is the value of an option.
        let is_given = |pair: &&[String]| {
            let value = shell::resolve(&pair[1], &|name| self.image().variable(name));
            !value.is_empty() || pair[1].is_empty() || is_option(&pair[0])
        };
        let words = words.windows(2).filter(is_given).map(|pair| self.translate(&pair[1]));
        words.map(|word| for_kubernetes(&word, variables, report)).collect()
    }

    /// The ports with their origins, starting with the main one. A program that is no server has none.
    pub(super) fn ports(&self) -> Vec<(Port, String)> {
        let image = self.image();
        let tcp = |text: &str, place: String| {
            Some((Port { number: text.parse().ok().filter(|it| *it != 0)?, is_udp: false }, place))
        };
        let exposed: Vec<_> = image.ports.iter().map(|(port, line)| (*port, image.place(*line))).collect();
        let is_exposed = |found: &(Port, String)| exposed.iter().any(|(port, _)| *port == found.0);
        let of_command = image.start.as_ref().and_then(|start| {
            let command = shell::resolve(&start.words.join(" "), &|name| image.variable(name));
            tcp(&regex(PORT_OPTION).captures(&command)?[1], format!("{}:{}", start.file, start.line))
        });
        let of_command = of_command.filter(|it| is_exposed(it) || (exposed.is_empty() && self.framework.is_some()));
        let place = image.variables.get("PORT").map_or(image.path.clone(), |(_, line)| image.place(*line));
        let of_variable = image.variable("PORT").and_then(|value| tcp(&value, place));
        // Behind another command, such as a supervisor, the exposed port may be that of a proxy.
        let of_source = self.hits(&self.rules.port).into_iter().filter_map(|hit| tcp(&hit.value, hit.place));
        let is_trusted = |it: &(Port, String)| {
            is_exposed(it) || (self.framework.is_some() && (exposed.is_empty() || !self.is_stated))
        };
        let usual =
            exposed.iter().filter(|(port, _)| !port.is_udp).min_by_key(|(port, _)| SIDE_PORTS.contains(&port.number));
        let default = || tcp(&PORT_DEFAULT.to_string(), "the default".to_owned()).filter(|_| self.framework.is_some());
        let main =
            of_command.or(of_variable).or(of_source.into_iter().find(is_trusted)).or(usual.cloned()).or_else(default);
        let others = exposed.iter().filter(|_| !self.support.is_handler).cloned();
        let mut seen = BTreeSet::new();
        main.into_iter().chain(others).filter(|(port, _)| seen.insert(*port)).take(PORTS_MAX).collect()
    }
}

/// The pattern of [`PATH`], which is compiled once for a project.
pub(super) fn path_pattern() -> dhow_languages::sources::Regex {
    regex(PATH)
}

/// Spells an expanded word for `args` or `command`, and adds the defaults of its variables.
pub(super) fn for_kubernetes(word: &str, variables: &mut BTreeMap<String, String>, report: &mut Report) -> String {
    let spell = |part| match part {
        Part::Text(text) => text.replace('$', "$$"),
        Part::Variable { name, default } => {
            // The image sets `NODE_ENV`, but Kubernetes expands only the variables of the manifest.
            match default.or((name == "NODE_ENV").then_some("production")) {
                _ if name == "PORT" || variables.contains_key(name) => {}
                Some(default) => variables.extend([(name.to_owned(), default.to_owned())]),
                None => report.ask(format!("Which value has `{name}`? A command uses it, so add it to the Secret")),
            }
            format!("$({name})")
        }
    };
    shell::parts(word).into_iter().map(spell).collect()
}

pub(super) fn is_of_tools(variable: &str) -> bool {
    regex(OF_TOOLS).is_match(variable)
}

pub(super) fn is_secret(name: &str, value: &str) -> bool {
    !value.contains(COMPUTED) && regex(SECRET).is_match(&format!("{name}={value}"))
}
