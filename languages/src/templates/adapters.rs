//! Compares a project's adapters with this release's, and plans `dhow refresh`.
//!
//! [`LOCK`] holds the digest of each file as Dhow wrote it, which tells an outdated file from an edited one.

use super::File;
use super::catalog::{Adapter, Template, templates};
use crate::recipe::Read;
use dhow_types::ColdSort as _;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// The file that records a project's adapters.
pub const LOCK: &str = "dhow.lock";

const FORMAT: u32 = 1;
const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// Digests by path.
type Digests = BTreeMap<String, String>;

/// The changes that bring a project's adapters up to date.
#[derive(Debug)]
pub struct Plan {
    /// The names of the adapters.
    pub adapters: Vec<String>,
    pub changes: Vec<Change>,
    /// The text of [`LOCK`] after the changes.
    pub lock: String,
}

/// A file to write or remove.
#[derive(Debug)]
pub struct Change {
    pub path: String,
    /// `None` removes the file.
    pub text: Option<String>,
    /// The file has contents that Dhow did not write.
    pub is_edited: bool,
}

/// A [`LOCK`] that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    #[error("{LOCK} is invalid, so restore it from version control: {problem}")]
    Invalid { problem: String },
    #[error("{LOCK} is from a newer release of Dhow, {release}; upgrade this one")]
    Newer { release: String },
}

/// The fields that every format has.
#[derive(Deserialize)]
struct Header {
    format: u32,
    release: String,
}

#[derive(Deserialize)]
struct Lock {
    adapters: BTreeMap<String, Digests>,
}

/// Returns `None` if the project has no adapter.
pub fn plan(read: Read<'_>) -> Result<Option<Plan>, LockError> {
    let recorded = read(LOCK).map_or_else(|| Ok(unrecorded(read)), |text| parse(&text))?;
    let mut wanted = Vec::new();
    for name in recorded.keys() {
        let unknown = || LockError::Invalid { problem: format!("there is no adapter `{name}`") };
        let (template, adapter) = all().find(|(_, adapter)| adapter.name == name).ok_or_else(unknown)?;
        wanted.push((adapter.name, files_of(template, adapter)));
    }
    let old: BTreeMap<&str, &String> = recorded.values().flatten().map(|(path, hash)| (path.as_str(), hash)).collect();
    let new: BTreeMap<&str, &String> =
        wanted.iter().flat_map(|(_, files)| files).map(|it| (it.path, &it.text)).collect();
    let mut changes = Vec::new();
    for path in old.keys().chain(new.keys()).copied().collect::<BTreeSet<_>>() {
        let text = new.get(path).copied().cloned();
        let (before, now, after) =
            (old.get(path).copied().cloned(), read(path).as_deref().map(digest), text.as_deref().map(digest));
        // An edit stays for as long as Dhow's version of that file does not change.
        if now != after && (now.is_none() || before != after) {
            changes.push(Change { path: path.to_owned(), text, is_edited: now.is_some() && now != before });
        }
    }
    Ok((!wanted.is_empty()).then(|| Plan {
        adapters: recorded.keys().cloned().collect(),
        changes,
        lock: lock(&wanted),
    }))
}

/// Returns the files of a template's adapters, and their lock.
pub(super) fn files(template: &Template) -> Vec<File> {
    let mut adapters: Vec<_> = template.adapters.iter().map(|it| (it.name, files_of(template, it))).collect();
    adapters.cold_sort_by_key(|(name, _)| *name);
    let lock = (!adapters.is_empty()).then(|| File { path: LOCK, text: lock(&adapters) });
    adapters.into_iter().flat_map(|(_, files)| files).chain(lock).collect()
}

fn all() -> impl Iterator<Item = (&'static Template, &'static Adapter)> {
    templates().flat_map(|template| template.adapters.iter().map(move |adapter| (template, *adapter)))
}

fn files_of(template: &Template, adapter: &Adapter) -> Vec<File> {
    let mut seen: BTreeSet<_> = adapter.except.iter().copied().collect();
    let sources = adapter.layers.iter().copied().flatten().filter(|source| seen.insert(source.path));
    sources.map(|source| template.file(source, "")).collect()
}

fn unrecorded(read: Read<'_>) -> BTreeMap<String, Digests> {
    let found = all().filter_map(|(_, adapter)| {
        let old = adapter.unrecorded.as_ref()?;
        let files = old.files.iter().map(|&(path, digest)| (path.to_owned(), digest.to_owned()));
        read(old.sign.0)?.contains(old.sign.1).then(|| (adapter.name.to_owned(), files.collect()))
    });
    found.collect()
}

fn parse(text: &str) -> Result<BTreeMap<String, Digests>, LockError> {
    let invalid = |err: toml::de::Error| LockError::Invalid { problem: err.message().to_owned() };
    let Header { format, release } = toml::from_str(text).map_err(invalid)?;
    let numbers = |release: &str| release.split(['.', '-']).map_while(|it| it.parse().ok()).collect::<Vec<u32>>();
    if format > FORMAT || numbers(&release) > numbers(RELEASE) {
        return Err(LockError::Newer { release });
    }
    let Lock { adapters } = toml::from_str(text).map_err(invalid)?;
    let leaves = |path: &&String| path.split('/').any(|part| matches!(part, "" | "." | ".."));
    match adapters.values().flat_map(Digests::keys).find(leaves) {
        Some(path) => Err(LockError::Invalid { problem: format!("`{path}` is not a path within the project") }),
        None => Ok(adapters),
    }
}

fn lock(adapters: &[(&str, Vec<File>)]) -> String {
    let mut lines = vec![
        "# The files that `dhow refresh` keeps up to date. Commit this file, and do not edit it.\n".to_owned(),
        format!("format = {FORMAT}\nrelease = \"{RELEASE}\"\n"),
    ];
    for (name, files) in adapters {
        lines.push(format!("\n[adapters.{name}]\n"));
        lines.extend(files.iter().map(|file| format!("\"{}\" = \"{}\"\n", file.path, digest(&file.text))));
    }
    lines.concat()
}

/// The first 64 bits of the SHA-256. Git may have converted the line endings.
fn digest(text: &str) -> String {
    let hash = Sha256::digest(text.replace("\r\n", "\n"));
    format!("{:016x}", hash[..8].iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATH: &str = "src/main.js";

    fn plan_of(files: &BTreeMap<&str, String>) -> Result<Option<Plan>, LockError> {
        plan(&|path| files.get(path).cloned())
    }

    /// Returns a project with copied adapters.
    fn project(template: &Template) -> BTreeMap<&'static str, String> {
        files(template).into_iter().chain(template.files("app")).map(|file| (file.path, file.text)).collect()
    }

    #[test]
    fn a_current_project_is_up_to_date() {
        for files in templates().map(project) {
            let plan = plan_of(&files).unwrap();
            assert_eq!(plan.as_ref().map(|plan| &plan.lock), files.get(LOCK));
            assert!(plan.is_none_or(|plan| plan.changes.is_empty()));
        }
        for source in all().flat_map(|(_, adapter)| adapter.layers.iter().copied().flatten()) {
            assert!(!source.text.contains("{{name}}"), "{}", source.path);
        }
    }

    #[test]
    fn an_outdated_file_is_told_from_an_edited_one() {
        let new = project(templates().find(|template| template.language == Some("js")).unwrap());
        let current = new[PATH].as_str();
        // The path, its recorded and its present text, and whether it is (written, edited).
        for (path, recorded, present, expected) in [
            (PATH, Some("old\n"), Some("old\n"), Some((true, false))),
            (PATH, Some("old\n"), Some("old\r\n"), Some((true, false))),
            (PATH, Some("old"), Some("mine"), Some((true, true))),
            (PATH, Some("old"), Some(current), None),
            (PATH, Some(current), Some("mine"), None),
            (PATH, Some(current), None, Some((true, false))),
            (PATH, None, Some("mine"), Some((true, true))),
            ("gone.js", Some("old"), Some("old"), Some((false, false))),
            ("gone.js", Some("old"), Some("mine"), Some((false, true))),
            ("gone.js", Some("old"), None, None),
        ] {
            let mut files = new.clone();
            let recorded = Vec::from_iter(recorded.map(|text| File { path, text: text.to_owned() }));
            files.insert(LOCK, lock(&[("javascript", recorded)]));
            files.remove(path);
            files.extend(present.map(|text| (path, text.to_owned())));
            let changes = plan_of(&files).unwrap().unwrap().changes;
            let found: Vec<_> = changes.iter().map(|change| (change.text.is_some(), change.is_edited)).collect();
            assert_eq!(found, Vec::from_iter(expected), "{present:?} with {}", files[LOCK]);
        }
    }

    #[test]
    fn an_unusable_lock_is_refused() {
        for (text, message) in [
            ("<<<<<<< HEAD", "is invalid"),
            ("format = 2\nrelease = '0.1.0'", "newer release"),
            ("format = 1\nrelease = '100.0.0'", "newer release of Dhow, 100.0.0"),
            ("format = 1\nrelease = '0.1.0'\n[adapters.cobol]", "no adapter `cobol`"),
            ("format = 1\nrelease = '0.1.0'\n[adapters.go]\n'../a' = ''", "`../a` is not a path within"),
            ("format = 1\nrelease = '0.1.0'\n[adapters.go]\n'/a' = ''", "`/a` is not a path within"),
        ] {
            let error = plan_of(&[(LOCK, text.to_owned())].into()).unwrap_err().to_string();
            assert!(error.contains(message), "{error}");
        }
    }
}
