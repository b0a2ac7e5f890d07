//! Translates the files that a Dockerfile copies into `include` and `sources`.

use super::Application;
use super::dockerfile::{Copy, Image, Origin, base_name};
use super::paths::absolute;
use super::reads::PRIVATE;
use super::report::Report;
use dhow_languages::docker;
use dhow_languages::sources::{Folder, is_within, regex};
use std::collections::BTreeSet;
use std::path::Path;

/// The source files that a compiler has consumed.
pub(super) const COMPILED: &str = r"\.(go|rs)$|(^|/)(go\.(mod|sum)|Cargo\.(toml|lock))$";

/// The files that a Dockerfile copies for its own steps, or for people.
const NOT_DATA: &str = r"(?i)\.(sh|lock)$|(^|/)(pyproject\.toml|Pipfile|package(-lock)?\.json|pnpm-[\w-]+\.yaml|requirements[\w./-]*|setup\.cfg|(LICEN[CS]E|NOTICE|README)[\w.-]*|Makefile|Dockerfile[\w.-]*|dhow\.toml)$|(^|/)(testdata|tests?)/";

/// The products that Dhow's build or runtime replaces.
const REPLACED: &str =
    r"(^|/)(node_modules|\.?venv|site-packages|wheels)(/|$)|^/etc/(ssl/certs|passwd|group)|^/usr/share/zoneinfo";

impl Application<'_> {
    /// The patterns for the data files that the Dockerfile names. A copy of the whole project does not name any.
    pub(super) fn copied_files(&self) -> Vec<String> {
        // The build for JavaScript packs all files.
        if self.support.command_prefix.is_some() {
            return Vec::new();
        }
        let layout = &self.image().layout;
        let named = self.named_paths().into_iter().filter_map(|path| layout.origin(&path, &self.project.listing));
        let mut paths = BTreeSet::new();
        let mut patterns = BTreeSet::new();
        for origin in layout.copies.iter().map(|copy| copy.origin.clone()).chain(named) {
            match origin {
                Origin::Project(path) if !path.is_empty() => paths.extend([path]),
                Origin::Built { path: Some(path), .. } if self.is_built_site(&path) => {
                    patterns.extend([format!("{path}/**/*")])
                }
                _ => {}
            }
        }
        let [private, compiled] = [PRIVATE, COMPILED].map(regex);
        let is_barred = |file: &&String| private.is_match(file) || compiled.is_match(file);
        let all = paths.iter().flat_map(|path| self.project.listing.files_at(path));
        let barred: Vec<_> = all.filter(is_barred).chain(self.host.outward_links).collect();
        let is_data = self.data_filter();
        for path in paths.iter().filter(|path| !paths.iter().any(|outer| outer != *path && is_within(path, outer))) {
            for file in self.project.listing.files_at(path).filter(|file| is_data(file) && !barred.contains(file)) {
                let mut folders = file.match_indices('/').map(|(end, _)| &file[..end]).filter(|it| is_within(it, path));
                let folder = folders.find(|folder| !barred.iter().any(|file| is_within(file, folder)));
                // A pattern cannot escape a bracket, and a wildcard in a name would match further files.
                let plain = Some(folder.unwrap_or(file))
                    .filter(|it| !it.contains(['*', '?']))
                    .map(|it| it.replace(['[', ']'], "?"));
                patterns.extend(plain.map(|it| if folder.is_some() { format!("{it}/**/*") } else { it }));
            }
        }
        patterns.into_iter().collect()
    }

    /// Accepts the files that the program may read, and that the build packs only on request.
    fn data_filter(&self) -> impl Fn(&str) -> bool {
        let packed = self.rules.packed.as_deref().filter(|_| self.support.command_prefix.is_none());
        let others = [COMPILED, NOT_DATA, packed.unwrap_or("^$")].map(regex);
        let is_script = |file: &str| {
            !base_name(file).contains('.') && (self.folder.read)(file).is_some_and(|it| it.starts_with("#!"))
        };
        move |file| {
            !others.iter().any(|it| it.is_match(file))
                && !self.project.context.excludes(Path::new(file))
                && !is_script(file)
        }
    }

    /// Git usually ignores a built front end, so it is not among the project's files.
    fn is_built_site(&self, path: &str) -> bool {
        let is_linked = self.host.outward_links.iter().any(|link| is_within(path, link) || is_within(link, path));
        !path.is_empty()
            && !path.starts_with("..")
            && !is_linked
            && (self.folder.read)(&format!("{path}/index.html")).is_some()
    }

    /// Whether the Dockerfile's image may have a file of the project. Without a Dockerfile, that holds for all.
    pub(super) fn is_in_image(&self, file: &str) -> bool {
        let image = self.image();
        let is_unknown = |copy: &Copy| self.support.compiler.is_some() && self.is_unknown_product(copy);
        let is_copied = image.layout.has(file) || image.layout.copies.iter().any(is_unknown);
        let is_linked = self.host.outward_links.iter().any(|link| is_within(file, link));
        (is_copied || !self.is_built_by_image()) && !is_linked && !self.project.context.excludes(Path::new(file))
    }

    /// The image holds this application, and not only a package of it or another program.
    fn is_built_by_image(&self) -> bool {
        let has_code = || self.sources.files.first().is_some_and(|(file, _)| self.image().layout.has(file));
        self.is_stated || has_code()
    }

    /// Whether a copy is a result of the Dockerfile's steps that Dhow's build does not make.
    fn is_unknown_product(&self, copy: &Copy) -> bool {
        let Origin::Built { name, path } = &copy.origin else { return false };
        let program = self.image().start.as_ref().filter(|_| self.is_stated).map(|it| base_name(&it.words[0]));
        let is_program = |name: &str| Some(name) == program || self.programs.iter().any(|it| it.name == name);
        let is_made = match path {
            _ if self.support.compiler.is_some() => is_program(name) || is_program(base_name(&copy.to)),
            Some(_) => self.support.command_prefix.is_some(),
            None => false,
        };
        !is_made && !regex(REPLACED).is_match(&copy.to) && !path.as_ref().is_some_and(|it| self.is_built_site(it))
    }

    /// The value of `sources`: the paths of the final stage, or else those that any of the stages read.
    pub(super) fn build_sources(&self, has_job: bool, volumes: &[&str]) -> Vec<String> {
        // A package's script may migrate with files that only a build stage has.
        let own = self.final_sources().filter(|_| !has_job || self.support.command_prefix.is_none());
        let is_final = own.is_some();
        let sources = own.unwrap_or_else(|| self.image().sources.iter().cloned().collect());
        let is_plain = |path: &String| {
            !path.is_empty()
                && !path.starts_with('!')
                && !path.contains(['\\', '['])
                && !path.contains(char::is_control)
        };
        let has_entry = self.sources.files.first().is_some_and(|(file, _)| self.image().layout.has(file));
        let is_exact = self.support.compiler.is_none() && (has_entry || is_final) && sources.iter().all(is_plain);
        let copied = if is_exact { sources.into_iter().collect() } else { vec![".".to_owned()] };
        let seeds = self.seeds(volumes).into_iter().filter(|it| is_exact && is_plain(it) && !it.contains(['*', '?']));
        [copied, self.project.exclusions.clone(), seeds.map(|path| format!("!{path}")).collect()].concat()
    }

    /// The project's paths that the image has only in a volume. Packed, they would be beside the volume, where a
    /// program may prefer them and then save its changes.
    fn seeds(&self, volumes: &[&str]) -> BTreeSet<String> {
        let is_mounted = |path: &str| volumes.iter().any(|volume| is_within(path, volume));
        let named = self.named_paths();
        let mut seeds = BTreeSet::new();
        let mut needed = Vec::new();
        for Copy { to, origin, .. } in &self.image().layout.copies {
            let (Origin::Project(path) | Origin::Built { path: Some(path), .. }) = origin else { continue };
            let own = absolute(self.home(), path);
            let is_named = named.iter().any(|it| is_within(&self.place_of(it), &own));
            if is_mounted(to) && !is_mounted(&own) && !is_named && !path.is_empty() {
                seeds.insert(path.clone());
            } else {
                needed.push(path);
            }
        }
        seeds.retain(|seed| !needed.iter().any(|it| it.is_empty() || is_within(seed, it) || is_within(it, seed)));
        seeds
    }

    /// The patterns for the project's paths in the final stage, if these are known to hold the program.
    fn final_sources(&self) -> Option<BTreeSet<String>> {
        let image = self.image();
        let wildcards = image.sources.iter().filter(|it| it.contains(['*', '?']));
        let wildcards: Vec<_> = wildcards.filter_map(|it| glob::Pattern::new(it).ok()).collect();
        let replaced = regex(REPLACED);
        let mut sources = BTreeSet::new();
        for copy in image.layout.copies.iter().filter(|copy| !replaced.is_match(&copy.to)) {
            match &copy.origin {
                Origin::Project(path) | Origin::Built { path: Some(path), .. } => {
                    let wildcard = wildcards.iter().find(|it| it.matches(path));
                    sources.insert(wildcard.map_or(path.clone(), glob::Pattern::to_string));
                }
                Origin::Built { .. } => return None,
                Origin::Text(_) => {}
            }
        }
        let file =
            self.entry.as_ref()?.strip_prefix("node ").and_then(|it| it.split(' ').find(|it| !it.starts_with('-')));
        let has_program =
            file.or(self.sources.files.first().map(|(path, _)| path.as_str())).is_some_and(|it| image.layout.has(it));
        // It tells Node.js the kind of the modules, and the build reads it.
        sources.extend(self.support.command_prefix.map(|_| "package.json".to_owned()));
        has_program.then_some(sources)
    }

    /// Names the copies whose files the program will not find where the Dockerfile puts them.
    pub(super) fn report_copies(&self, volumes: &[&str], report: &mut Report) {
        let image = self.image();
        let named = self.named_paths();
        let private = regex(PRIVATE);
        let is_data = self.data_filter();
        for (volume, line) in image.volumes.iter().filter(|(path, _)| volumes.contains(&self.place_of(path).as_str())) {
            let Some(Origin::Project(folder)) = image.layout.origin(volume, &self.project.listing) else { continue };
            if self.project.listing.files_at(&folder).any(|file| is_data(file)) {
                report
                    .omit(image.omission(*line, "Docker fills these volumes from the image, but a claim starts empty"));
            }
        }
        for copy @ Copy { to, origin, line } in &image.layout.copies {
            let reason = match origin {
                Origin::Text(_) => "Here-documents are not packed".to_owned(),
                Origin::Built { .. } if !self.is_unknown_product(copy) => continue,
                Origin::Built { .. } => "The project lacks these files, or Git ignores them. If the program needs \
                    them, build them and add them to `include`"
                    .to_owned(),
                Origin::Project(path) => {
                    let files: Vec<_> = self.project.listing.files_at(path).filter(|file| is_data(file)).collect();
                    let relative =
                        to.strip_prefix(image.working_directory()).filter(|_| is_within(to, image.working_directory()));
                    let own = absolute(self.home(), path);
                    let is_found =
                        own == *to || relative.is_some_and(|rest| own == format!("{}{rest}", self.directory));

                    match () {
                        _ if self.host.outward_links.iter().any(|link| is_within(link, path)) => {
                            "These have links that lead out of the project, which are left out".to_owned()
                        }
                        _ if files.is_empty() || path.is_empty() => continue,
                        _ if self.support.command_prefix.is_none()
                            && files.iter().any(|file| private.is_match(file)) =>
                        {
                            "These have files that may be secrets or databases, which are left out. Mount them"
                                .to_owned()
                        }
                        _ if volumes.iter().any(|volume| is_within(to, volume)) && !named.contains(to) => {
                            "These copy into a volume, but a claim starts empty".to_owned()
                        }
                        _ if volumes.iter().any(|volume| is_within(to, volume) && !is_within(&own, volume)) => {
                            format!("On Dhow, `{to}` is at `{own}`, outside the volume, so changes to it are lost")
                        }
                        _ if is_found || named.iter().any(|it| is_within(to, it) && self.place_of(it) != *it) => {
                            continue;
                        }
                        _ => format!("On Dhow, `{to}` is at `{own}`. Tell the program, if it reads that"),
                    }
                }
            };
            report.omit(image.omission(*line, reason));
        }
    }
}

/// Inverts the lines of a Dockerfile's own ignore file, or of Podman's, so that they can follow those of `sources`.
pub(super) fn exclusions(image: &Image, folder: Folder<'_>) -> Vec<String> {
    let own = Some(format!("{}.dockerignore", image.path)).filter(|it| !docker::FILES.contains(&it.as_str()));
    let text = own.and_then(|file| folder.text(&file)).or_else(|| folder.text(".containerignore")).unwrap_or_default();
    let lines = text.lines().filter(|line| !line.starts_with('#')).map(str::trim).filter(|it| !matches!(*it, "" | "."));
    let inverted = lines.map(|line| line.strip_prefix('!').map_or(format!("!{line}"), str::to_owned));
    inverted.filter(|line| docker::Context::read(&|_| None, Some(std::slice::from_ref(line))).is_ok()).collect()
}
