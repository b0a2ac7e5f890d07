//! Decides which of the files that Git or Docker ignores may get into an image. They may hold secrets.
//!
//! A pattern asks for ignored files only if it matches no other file. So `web/dist` and `local.json` do, but a folder of
//! sources with one ignored key in it does not. All paths are relative to the component.

use glob::{MatchOptions, Pattern};
use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

/// The file in the build directory that tells a packer which [embeds](Packer::embeds) what to leave out. It maps paths to
/// modification times in nanoseconds.
pub const WITHHELD: &str = "withheld.json";

/// The file in the build directory that tells a [compiler](Packer::Compiler) which files a Docker image would lack. Its
/// `files` have the format of [`WITHHELD`], and `isObeyed` says whether they must stay out.
pub const EXCLUDED: &str = "excluded.json";

/// Makes `*` stop at `/`.
pub const BY_SEGMENT: MatchOptions =
    MatchOptions { case_sensitive: true, require_literal_separator: true, require_literal_leading_dot: false };

/// The usual place of `include`, for messages.
pub(crate) const APP_TABLE: &str = "`[app]` in dhow.toml";

/// The advice for a project that lacks the setting `sources`.
pub(crate) const SET_SOURCES: &str = "set `sources = [\".\"]` under `[build]` in dhow.toml";

/// Further files in a warning are only counted, and its hint names their folders.
const NAMED_MAX: usize = 10;

/// The files that a build packs beside its program.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Packing {
    /// The part of the build that collects them.
    pub packer: Packer,
    /// The user's patterns.
    pub include: Vec<String>,
    /// The patterns of the build's result, if that can be a folder.
    pub outputs: Vec<String>,
    /// The setting of that name. Without it, the files that a Docker image would lack only get a warning.
    pub sources: Option<Vec<String>>,
}

/// The part of a build that collects files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Packer {
    /// Dhow packs the result, if that is a folder.
    #[default]
    Output,
    /// The same, but the build driver can also hide files from the compiler.
    Compiler,
    /// Dhow packs the component itself as a site, which has no products.
    OwnSite,
    /// The build packs files unasked, into the program or beside it.
    Embedded(&'static Embedding),
    /// Dhow packs the `files` of `spin.toml`.
    Spin,
}

/// The rules of a build that packs files itself.
#[derive(Debug, PartialEq, Eq)]
pub struct Embedding {
    pub(crate) defaults: &'static [&'static str],
    pub(crate) products: &'static [&'static str],
    /// The place of `include`, for messages. `None` for a copied adapter that cannot leave files out.
    pub(crate) include_under: Option<&'static str>,
}

impl Packer {
    /// Whether the build itself must leave files out.
    pub fn embeds(self) -> bool {
        matches!(self, Self::Embedded(_))
    }

    /// The patterns that it packs unasked.
    fn defaults(self) -> &'static [&'static str] {
        match self {
            Self::Embedded(embedding) => embedding.defaults,
            Self::Output | Self::Compiler | Self::OwnSite | Self::Spin => &[],
        }
    }

    /// The patterns of what tools have generated before the build.
    fn products(self) -> &'static [&'static str] {
        match self {
            Self::Embedded(embedding) => embedding.products,
            Self::Output | Self::Compiler | Self::Spin => &["**/*.wasm"],
            Self::OwnSite => &[],
        }
    }
}

impl Packing {
    /// Whether the image has only a program, whose files the build cannot choose.
    pub fn is_empty(&self) -> bool {
        self.include.is_empty() && self.outputs.is_empty() && !self.packer.embeds() && self.packer != Packer::Compiler
    }

    /// Returns the ignored files that must stay out. `sources` are the files that are not ignored.
    pub fn withheld(&self, sources: &BTreeSet<PathBuf>, mut ignored: Vec<PathBuf>) -> Vec<PathBuf> {
        let given = self.include.iter().chain(&self.outputs).map(|text| Selector::new(text));
        let mut allowed: Vec<_> = given.filter(|selector| !selector.matches_source(sources)).collect();
        allowed.extend(self.packer.products().iter().map(|text| Selector::new(text)));
        // A site whose front page is generated is a product as a whole, even with a source such as `CNAME` in it.
        let outputs = self.outputs.iter().map(|text| Selector::new(text));
        allowed.extend(outputs.filter(|output| ignored.contains(&output.path.join("index.html"))));
        allowed.retain(|selector| selector.path != Path::new(""));
        ignored.retain(|file| !allowed.iter().any(|selector| selector.matches(file)));
        ignored
    }

    /// Whether a folder is packed even if a tool has made it.
    pub fn covers(&self, folder: &Path) -> bool {
        !self.packer.embeds() && self.include.iter().chain(&self.outputs).any(|it| Selector::new(it).matches(folder))
    }

    /// Whether `include` has the file itself, rather than its folder or a wildcard.
    pub fn names(&self, file: &Path) -> bool {
        let mut exact = self.include.iter().filter(|text| !text.contains('*')).map(|text| Selector::new(text));
        exact.any(|it| it.matches(file) && it.path.iter().count() == file.iter().count())
    }

    /// Returns the files that count as products because of their place alone, and that `include` does not ask for.
    pub fn presumed_products(&self, files: &BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
        let places: Vec<_> = self.packer.products().iter().map(|text| Selector::new(text)).collect();
        let asked: Vec<_> = self.include.iter().map(|text| Selector::new(text)).collect();
        let is_in = |selectors: &[Selector], file: &Path| selectors.iter().any(|it| it.matches(file));
        files.iter().filter(|file| is_in(&places, file) && !is_in(&asked, file)).cloned().collect()
    }

    /// Of the ignored files that were packed, names those that a folder or a wildcard has pulled in.
    pub fn note(&self, ignorer: &str, mut packed: BTreeSet<PathBuf>) -> Option<String> {
        let selectors: Vec<_> = self.include.iter().map(|text| Selector::new(text)).collect();
        packed.retain(|file| selectors.iter().any(|it| it.matches(file)) && !self.names(file));
        let hint = "hint: anyone who can pull the image can read them, so keep secrets in a Secret";
        (!packed.is_empty())
            .then(|| format!("note: packed, although {ignorer} ignores them: {}\n{hint}", named(&packed)))
    }

    /// Returns the files that a packer which [embeds](Packer::embeds) would have taken.
    pub fn embedded(&self, files: &BTreeSet<PathBuf>) -> Vec<PathBuf> {
        let patterns = self.include.iter().map(String::as_str).chain(self.packer.defaults().iter().copied());
        let selectors: Vec<_> = patterns.map(Selector::new).collect();
        files.iter().filter(|file| !is_hidden(file) && selectors.iter().any(|it| it.matches(file))).cloned().collect()
    }

    /// Names the files that a build has left out, and the line that would pack them.
    pub fn warning(&self, sources: &BTreeSet<PathBuf>, omitted: &BTreeSet<PathBuf>) -> Option<String> {
        let named = named(omitted);
        let mixed: BTreeSet<_> = sources.iter().filter(|it| !is_hidden(it)).flat_map(|it| it.ancestors()).collect();
        let pattern = |file: &PathBuf| {
            let folders = file.ancestors().skip(1).take_while(|it| omitted.len() > NAMED_MAX && !mixed.contains(it));
            let path = folders.last().map_or_else(|| file.clone(), |folder| folder.join("**/*"));
            // Go's patterns have no escapes.
            path.to_string_lossy().replace(['[', ']'], "?")
        };
        let added: BTreeSet<_> = omitted.iter().map(pattern).collect();
        let kept = self.include.iter().filter(|_| self.packer != Packer::Spin);
        let list: Vec<_> = kept.chain(&added).map(|text| serde_json::json!(text).to_string()).collect();
        let list = list.join(", ");
        let change = match self.packer {
            _ if omitted.is_empty() => return None,
            Packer::Embedded(Embedding { include_under: None, .. }) => {
                return Some(format!(
                    "warning: packed, although Git ignores them: {named}\nhint: run `dhow refresh` to leave them out"
                ));
            }
            Packer::Spin => format!("add {list} to `files` in spin.toml"),
            Packer::Embedded(Embedding { include_under: Some(place), .. }) => {
                format!("set `include = [{list}]` under {place}")
            }
            Packer::Output | Packer::Compiler | Packer::OwnSite => {
                format!("set `include = [{list}]` under {APP_TABLE}")
            }
        };
        Some(format!(
            "warning: left out, because Git ignores them: {named}\nhint: if they are needed and hold no secrets, {change}"
        ))
    }

    /// Names the selected files that a Docker image would lack.
    pub fn docker_remark(&self, kept: &BTreeSet<PathBuf>, excluded: &BTreeSet<PathBuf>) -> Option<String> {
        let named = summary(kept, excluded);
        let place = match self.packer {
            Packer::Spin => "`files` in spin.toml".to_owned(),
            Packer::Embedded(Embedding { include_under: Some(place), .. }) => format!("`include` under {place}"),
            _ => format!("`include` under {APP_TABLE}"),
        };
        let hint = format!("name those that are needed in {place}");
        (!excluded.is_empty()).then(|| match self.sources {
            Some(_) => format!("note: left out, because of .dockerignore or `sources`: {named}\nhint: {hint}"),
            None => format!(
                "warning: packed, although Docker ignores them: {named}\nhint: to leave them out, {SET_SOURCES}, and {hint}"
            ),
        })
    }
}

/// Names files. A folder without any of `others` stands for its files.
pub fn summary(others: &BTreeSet<PathBuf>, files: &BTreeSet<PathBuf>) -> String {
    let mixed: BTreeSet<_> = others.iter().flat_map(|file| file.ancestors()).chain([Path::new("")]).collect();
    let shorten = |file: &PathBuf| {
        let folders = file.ancestors().skip(1).take_while(|it| !mixed.contains(it));
        folders.last().map_or_else(|| file.clone(), |folder| folder.join(""))
    };
    named(&files.iter().map(shorten).collect())
}

pub(crate) fn named(files: &BTreeSet<impl AsRef<Path>>) -> String {
    let named: Vec<_> = files.iter().take(NAMED_MAX).map(|file| file.as_ref().to_string_lossy()).collect();
    let more = files.len() - named.len();
    named.join(", ") + &if more > 0 { format!(" and {more} more") } else { String::new() }
}

/// Whether a file or one of its folders is a dot file that is never published.
pub fn is_hidden(path: &Path) -> bool {
    path.iter().any(|name| name.as_encoded_bytes().starts_with(b".") && name != ".well-known")
}

/// A path or a pattern, which also matches everything in a folder that it matches.
struct Selector {
    path: PathBuf,
    pattern: Option<Pattern>,
}

impl Selector {
    fn new(text: &str) -> Self {
        let path: PathBuf = Path::new(text).components().filter(|part| *part != Component::CurDir).collect();
        Self { pattern: Pattern::new(&path.to_string_lossy()).ok(), path }
    }

    fn matches(&self, file: &Path) -> bool {
        let matches = |pattern: &Pattern| file.ancestors().any(|it| pattern.matches_path_with(it, BY_SEGMENT));
        file.starts_with(&self.path) || self.pattern.as_ref().is_some_and(matches)
    }

    /// Files such as `.gitkeep` do not count.
    fn matches_source(&self, sources: &BTreeSet<PathBuf>) -> bool {
        let counts = |file: &&PathBuf| file.file_name().is_some_and(|name| !is_hidden(Path::new(name)));
        sources.iter().filter(counts).any(|file| self.matches(file))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words<T: From<&'static str>, C: FromIterator<T>>(text: &'static str) -> C {
        text.split_whitespace().map(T::from).collect()
    }

    fn sources() -> BTreeSet<PathBuf> {
        words::<PathBuf, _>("main.py schema.sql conf/a.json public/CNAME web/app.ts web/dist/.gitkeep")
    }

    #[test]
    fn an_ignored_file_is_packed_only_if_it_is_a_product_or_asked_for() {
        let python = Packer::Embedded(&crate::python::packing::ADDED);
        for (packer, include, outputs, packed, withheld) in [
            (python, "", "", "staticfiles/a.css de/a.mo a/_version.py", "local_settings.py fixtures/key.json"),
            (python, "instance/a.txt **/*.sql", "", "instance/a.txt", "instance/config.py dump.sql"),
            (Packer::Output, "conf conf/**/* conf/*.json web", "", "", "conf/key.json web/dist/a.js"),
            (
                Packer::Output,
                "conf ./conf/b.json conf/*.css",
                "",
                "conf/b.json conf/a.css",
                "conf/key.json conf/x/a.css",
            ),
            (Packer::Output, "web/dist/", "", "web/dist/x/a.js", "web/distant"),
            (Packer::Spin, "web/dist/**/*", "", "web/dist/a.js", "web/key"),
            (Packer::Output, "", "dist public", "dist/a.js public/a.wasm", "public/key.pem"),
            (Packer::Output, "", "public", "public/index.html public/a.js", ""),
            (Packer::Output, "", ".", "", "index.html key.pem"),
            (Packer::OwnSite, "b.wasm", ".", "b.wasm", "private/a.wasm"),
        ] {
            let include = words::<String, _>(include);
            let packing = Packing { packer, include, outputs: words::<String, _>(outputs), sources: None };
            let ignored = [packed, withheld].map(words::<PathBuf, Vec<_>>);
            assert_eq!(packing.withheld(&sources(), ignored.concat()), ignored[1], "{packing:?}");
        }
    }

    #[test]
    fn the_line_of_the_hint_packs_the_files() {
        let many = (0..=NAMED_MAX).map(|n| PathBuf::from(format!("web/dist/{n}/a.js"))).collect();
        for (omitted, pattern) in [(vec![PathBuf::from("web/[id].js")], "web/?id?.js"), (many, "web/dist/**/*")] {
            let mut packing = Packing { include: vec!["web".to_owned()], ..Packing::default() };
            let warning = packing.warning(&sources(), &omitted.iter().cloned().collect()).unwrap();
            assert!(warning.contains(&format!(r#"`include = ["web", "{pattern}"]`"#)), "{warning}");
            packing.include.push(pattern.to_owned());
            assert!(packing.withheld(&sources(), omitted).is_empty());
        }
    }
}
