//! Applies `COPY` and `ADD`, and traces what they take from another stage back to the project.

use super::{COPIES_MAX, Reader, Stage, UNKNOWN_VALUE};
use crate::application::dockerfile::{Copy, Origin, base_name, resolve};
use crate::application::shell::COMPUTED;
use dhow_languages::sources::{is_within, join};
use parse_dockerfile::{Flag, Source, UnescapedString};

const OUTSIDE: &str = "These copy from outside the project";

/// The destination of a copy.
struct Target {
    path: String,
    /// A file keeps its name in it.
    is_directory: bool,
    line: usize,
}

impl Reader<'_> {
    pub(super) fn copy(
        &mut self,
        options: &[Flag<'_>],
        sources: &[Source<'_>],
        destination: &UnescapedString<'_>,
        line: usize,
    ) -> Result<(), &'static str> {
        let destination = self.value(&destination.value);
        let Stage { directory, created, layout, .. } = &self.stage;
        let path = resolve(&directory.0, &destination);
        let is_directory = sources.len() > 1
            || destination.ends_with('/')
            || is_within(&directory.0, &path)
            || created.iter().any(|(folder, _)| is_within(folder, &path))
            || layout.is_directory(&path)
            || path.ends_with("/bin");
        let target = Target { path, is_directory, line };
        let from = options.iter().find(|it| it.name.value == "from").and_then(|it| it.value.as_ref());
        let from = from.map(|name| self.stage_named(&self.value(&name.value)).ok_or(OUTSIDE)).transpose()?;
        let is_special = options.iter().any(|it| matches!(&*it.name.value, "exclude" | "parents"));
        let mut result = if is_special {
            Err("`--exclude` and `--parents` are ignored. Check `sources` and `include`")
        } else {
            Ok(())
        };
        for source in sources {
            let copied = match (source, from) {
                _ if self.stage.layout.copies.len() > COPIES_MAX => break,
                (Source::Path(path), Some(stage)) => self.copy_from_stage(stage, &self.value(&path.value), &target),
                (Source::Path(path), None) => self.copy_from_project(&self.value(&path.value), &target),
                (Source::HereDoc(document), _) => {
                    let origin = Origin::Text(document.value.to_string());
                    self.stage.layout.copies.push(Copy { to: target.path.clone(), origin, line });
                    Ok(())
                }
                _ => Err(OUTSIDE),
            };
            result = result.and(copied);
        }
        result
    }

    /// Notes the source of `RUN --mount`, if that is the project.
    pub(super) fn mount(&mut self, options: &str) {
        let option = |name: &str| options.split(',').find_map(|it| it.strip_prefix(name)?.strip_prefix('='));
        if option("type").unwrap_or("bind") == "bind" && option("from").is_none() {
            let source = option("source").or(option("src")).filter(|it| !it.contains(COMPUTED)).unwrap_or("");
            self.sources.extend(Some((self.done.len(), join("", source))).filter(|it| !it.1.starts_with("..")));
        }
    }

    fn stage_named(&self, name: &str) -> Option<usize> {
        let named = self.done.iter().position(|stage| stage.name.eq_ignore_ascii_case(name));
        named.or(name.parse().ok().filter(|index| *index < self.done.len()))
    }

    fn copy_from_project(&mut self, source: &str, target: &Target) -> Result<(), &'static str> {
        let pattern = join("", source);
        if source.contains("://") || source.starts_with("git@") || is_within(&pattern, "..") {
            return Err(OUTSIDE);
        }
        if pattern.contains(COMPUTED) {
            self.sources.push((self.done.len(), String::new()));
            let origin = Origin::Built { name: base_name(&pattern).to_owned(), path: None };
            self.place(origin, base_name(&pattern), target);
            return Err(UNKNOWN_VALUE);
        }
        let matching = self.listing.matching(&pattern);
        self.sources.push((self.done.len(), pattern));
        for path in matching {
            let name = base_name(&path).to_owned();
            let origin = match self.listing.has(&path) {
                true => Origin::Project(path),
                false => Origin::Built { name: name.clone(), path: Some(path) },
            };
            self.place(origin, &name, target);
        }
        Ok(())
    }

    fn copy_from_stage(&mut self, index: usize, source: &str, target: &Target) -> Result<(), &'static str> {
        let Stage { layout, directory, used, .. } = &self.done[index];
        self.stage.used.extend(used);
        // Such a stage downloads or builds another program.
        if layout.copies.is_empty() && !self.sources.iter().any(|(stage, _)| used.contains(stage)) {
            return Err(OUTSIDE);
        }
        let source = resolve("", source.strip_suffix("/*").unwrap_or(source));
        let name = base_name(&source).to_owned();
        let pattern = glob::Pattern::new(&source).ok().filter(|_| source.contains(['*', '?', '[']));
        let mut copies = Vec::new();
        for Copy { to, origin, .. } in &layout.copies {
            let rest = match &pattern {
                Some(pattern) => pattern.matches(to).then(|| base_name(to)),
                None => to.strip_prefix(&source).and_then(|rest| rest.strip_prefix('/')),
            };
            let to = rest.map(|rest| resolve(&target.path, rest));
            copies.extend(to.map(|to| Copy { to, origin: origin.clone(), line: target.line }));
        }
        let in_project = || {
            let rest = source.strip_prefix(&directory.0).filter(|it| it.starts_with('/'))?;
            Some(join(&layout.folder_at(&directory.0, self.listing)?, rest))
        };
        let origin = layout.origin(&source, self.listing);
        let origin = origin.unwrap_or_else(|| Origin::Built { name: name.clone(), path: in_project() });
        match origin {
            // A folder that holds copies is the stage's own, so its contents go to the target itself.
            Origin::Built { .. } if !copies.is_empty() => {}
            origin if pattern.is_none() => self.place(origin, &name, target),
            _ if copies.is_empty() => return Err("These copy files that a wildcard selects in another stage"),
            _ => {}
        }
        self.stage.layout.copies.extend(copies);
        Ok(())
    }

    /// A folder's contents go into the target, and a file goes there under its name. A product may be either.
    fn place(&mut self, origin: Origin, name: &str, target: &Target) {
        let is_folder = matches!(&origin, Origin::Project(path) if self.listing.is_folder(path));
        let mut places = Vec::new();
        if is_folder || !target.is_directory || (matches!(origin, Origin::Built { .. }) && !name.contains('.')) {
            places.push(target.path.clone());
        }
        if !is_folder && target.is_directory {
            places.push(resolve(&target.path, name));
        }
        let copies = places.into_iter().map(|to| Copy { to, origin: origin.clone(), line: target.line });
        self.stage.layout.copies.extend(copies);
    }
}
