//! Tracks the places in an image at which a Dockerfile puts the project's files.

use crate::application::shell::COMPUTED;
use dhow_languages::sources::{is_within, join, parent};
use std::collections::{BTreeMap, BTreeSet};

/// Linux's limit. A longer path counts as unknown.
const PATH_BYTES_MAX: usize = 4096;

/// The project's files, for lookups.
#[derive(Default)]
pub(in crate::application) struct Listing {
    files: BTreeSet<String>,
    folders: BTreeSet<String>,
}

/// The copies into a stage, in their order.
#[derive(Clone, Default)]
pub(in crate::application) struct Layout {
    pub(in crate::application) copies: Vec<Copy>,
}

/// A file or a folder in an image.
#[derive(Clone, PartialEq)]
pub(in crate::application) struct Copy {
    pub(in crate::application) to: String,
    pub(in crate::application) origin: Origin,
    pub(in crate::application) line: usize,
}

/// The source of a copy.
#[derive(Clone, PartialEq)]
pub(in crate::application) enum Origin {
    /// A path that the project has.
    Project(String),
    /// The result of a build, with its last name, and with its path in the project if it is made there.
    Built { name: String, path: Option<String> },
    /// A here-document.
    Text(String),
}

impl Listing {
    pub(in crate::application) fn new(paths: &[String]) -> Self {
        let above = |path: &String| Vec::from_iter(path.match_indices('/').map(|(end, _)| path[..end].to_owned()));
        let folders = paths.iter().flat_map(above).chain([String::new()]).collect();
        Self { files: paths.iter().cloned().collect(), folders }
    }

    pub(in crate::application) fn has(&self, path: &str) -> bool {
        self.is_file(path) || self.is_folder(path)
    }

    pub(in crate::application) fn is_file(&self, path: &str) -> bool {
        self.files.contains(path)
    }

    pub(in crate::application) fn is_folder(&self, path: &str) -> bool {
        self.folders.contains(path)
    }

    /// The files at or below a path.
    pub(in crate::application) fn files_at<'a>(&'a self, path: &'a str) -> impl Iterator<Item = &'a String> {
        let near = self.files.range(path.to_owned()..).take_while(move |file| file.starts_with(path));
        near.filter(move |file| path.is_empty() || is_within(file, path))
    }

    /// The files and folders that a source of `COPY` names. One without wildcards need not exist.
    pub(super) fn matching(&self, pattern: &str) -> Vec<String> {
        if !pattern.contains(['*', '?', '[']) {
            return vec![pattern.to_owned()];
        }
        let all = self.folders.iter().chain(&self.files);
        let Ok(pattern) = glob::Pattern::new(pattern) else { return Vec::new() };
        let options = glob::MatchOptions { require_literal_separator: true, ..glob::MatchOptions::new() };
        all.filter(|path| !path.is_empty() && pattern.matches_with(path, options)).cloned().collect()
    }
}

impl Layout {
    /// The origin of a path. A file of the project is preferred, because a folder's copy adds to what is there.
    pub(in crate::application) fn origin(&self, path: &str, listing: &Listing) -> Option<Origin> {
        let below = |copy: &Copy| {
            let rest = path.strip_prefix(&copy.to).filter(|_| is_within(path, &copy.to))?;
            let built = |own: Option<String>| Origin::Built { name: base_name(path).to_owned(), path: own };
            let origin = match &copy.origin {
                origin if rest.is_empty() => origin.clone(),
                Origin::Project(folder) if listing.has(&join(folder, rest)) => Origin::Project(join(folder, rest)),
                Origin::Project(folder) => built(Some(join(folder, rest))),
                Origin::Built { path, .. } => built(path.as_ref().map(|folder| join(folder, rest))),
                Origin::Text(_) => return None,
            };
            Some((!matches!(origin, Origin::Built { .. }), copy.to.len(), origin))
        };
        let found = self.copies.iter().filter_map(below);
        found.max_by_key(|(exists, length, _)| (*exists, if *exists { 0 } else { *length })).map(|(.., origin)| origin)
    }

    /// The project's folder that a directory mirrors: one that was copied there, or the home of most of its files.
    pub(in crate::application) fn folder_at(&self, directory: &str, listing: &Listing) -> Option<String> {
        let mut votes: BTreeMap<String, (bool, usize)> = BTreeMap::new();
        for Copy { to, origin, .. } in &self.copies {
            let Origin::Project(from) = origin else { continue };
            let is_whole = is_within(directory, to);
            let mut to = to.as_str();
            let mut from = from.as_str();
            while !is_within(directory, to) && !from.is_empty() && base_name(to) == base_name(from) {
                to = parent(to);
                from = parent(from);
            }
            let folder = directory.strip_prefix(to).filter(|_| to == directory || is_whole).map(|it| join(from, it));
            let is_script = matches!(origin, Origin::Project(path) if path.ends_with(".sh"));
            if let Some(folder) = folder.filter(|folder| listing.is_folder(folder) && !is_script) {
                let vote = votes.entry(folder).or_default();
                *vote = (vote.0 || is_whole, if is_whole { 0 } else { vote.1 + usize::from(!vote.0) });
            }
        }
        votes.into_iter().rev().max_by_key(|(_, vote)| *vote).map(|(folder, _)| folder)
    }

    /// Whether the image has a file of the project.
    pub(in crate::application) fn has(&self, file: &str) -> bool {
        let covers = |path: &str| path.is_empty() || is_within(file, path);
        self.copies.iter().any(|copy| match &copy.origin {
            Origin::Project(path) | Origin::Built { path: Some(path), .. } => covers(path),
            _ => false,
        })
    }

    /// Whether copies have made a directory.
    pub(super) fn is_directory(&self, path: &str) -> bool {
        self.copies.iter().any(|copy| copy.to != path && is_within(&copy.to, path))
    }
}

/// Resolves a path from a directory. As in a file system, `..` ends at the root.
pub(in crate::application) fn resolve(directory: &str, path: &str) -> String {
    let joined = join(if path.starts_with('/') { "" } else { directory }, path);
    let joined = if joined.len() > PATH_BYTES_MAX { COMPUTED.to_string() } else { joined };
    joined.split('/').filter(|name| !matches!(*name, "" | "..")).flat_map(|name| ["/", name]).collect()
}

pub(in crate::application) fn base_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}
