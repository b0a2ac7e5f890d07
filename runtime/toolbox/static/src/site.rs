//! The site's settings, from the environment, and its files.

use wasip2::filesystem::preopens::get_directories;
use wasip2::filesystem::types::{
    Descriptor, DescriptorFlags, DescriptorStat, DescriptorType, ErrorCode, OpenFlags, PathFlags,
};

use crate::path::{below, decode};

/// What a page that does not exist is answered with.
pub(crate) enum Fallback {
    /// `index.html`, unless the site has a `404.html`.
    Auto,
    None,
    File(String),
}

pub(crate) struct Site {
    /// The root, and the volumes mounted below it, each with its path relative to the root.
    directories: Vec<(String, Descriptor)>,
    pub(crate) fallback: Fallback,
    pub(crate) serves_dotfiles: bool,
    pub(crate) cache_control: String,
}

pub(crate) enum Entry {
    File(File),
    Directory,
    Missing,
}

pub(crate) struct File {
    pub(crate) descriptor: Descriptor,
    pub(crate) stat: DescriptorStat,
}

impl Site {
    pub(crate) fn open() -> Result<Self, String> {
        let setting = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let fallback = match setting("STATIC_FALLBACK").as_deref() {
            None => Fallback::Auto,
            Some("none") => Fallback::None,
            Some(path) => Fallback::File(decode(path).ok_or("`STATIC_FALLBACK` must be `none` or a path in the site")?),
        };
        let serves_dotfiles = match setting("STATIC_DOTFILES").as_deref() {
            None | Some("false") => false,
            Some("true") => true,
            Some(_) => return Err("`STATIC_DOTFILES` must be `true` or `false`".to_owned()),
        };
        let cache_control = setting("STATIC_CACHE_CONTROL").unwrap_or_else(|| "no-cache".to_owned());
        if cache_control.contains(char::is_control) {
            return Err("`STATIC_CACHE_CONTROL` must not contain control characters".to_owned());
        }
        let root = setting("STATIC_ROOT").unwrap_or_else(|| "/www".to_owned());
        let directories = directories(root.trim_matches('/'));
        if directories.is_empty() {
            return Err(format!("`{root}` is not a directory: mount the site there, or set `STATIC_ROOT`"));
        }
        Ok(Self { directories, fallback, serves_dotfiles, cache_control })
    }

    /// Looks up a decoded path.
    pub(crate) fn find(&self, path: &str) -> Result<Entry, String> {
        let Some((directory, rest)) = nearest(&self.directories, path) else { return Ok(Entry::Missing) };
        let find = || {
            // Opening a named pipe would block.
            Ok(match directory.stat_at(PathFlags::SYMLINK_FOLLOW, rest)?.type_ {
                DescriptorType::Directory => Entry::Directory,
                DescriptorType::RegularFile => {
                    let descriptor = open(directory, rest, OpenFlags::empty())?;
                    Entry::File(File { stat: descriptor.stat()?, descriptor })
                }
                _ => Entry::Missing,
            })
        };
        find().or_else(|code| match code {
            ErrorCode::NoEntry
            | ErrorCode::NotDirectory
            | ErrorCode::NameTooLong
            | ErrorCode::Loop
            | ErrorCode::Access
            | ErrorCode::NotPermitted => Ok(Entry::Missing),
            other => Err(format!("opening {path:?} failed: {}", other.name())),
        })
    }
}

fn directories(root: &str) -> Vec<(String, Descriptor)> {
    let trimmed = |(directory, path): (Descriptor, String)| (path.trim_matches('/').to_owned(), directory);
    let mounts: Vec<_> = get_directories().into_iter().map(trimmed).collect();
    let own = nearest(&mounts, root).and_then(|(directory, rest)| open(directory, rest, OpenFlags::DIRECTORY).ok());
    let inner = mounts.into_iter().filter_map(|(path, directory)| {
        let rest = below(&path, root).filter(|rest| !rest.is_empty())?.to_owned();
        // A link could lead out of a preopened directory, but not out of an opened one.
        Some((rest, open(&directory, ".", OpenFlags::DIRECTORY).ok()?))
    });
    own.map(|directory| (String::new(), directory)).into_iter().chain(inner).collect()
}

/// The innermost directory that holds a path, and the path relative to it.
fn nearest<'a>(directories: &'a [(String, Descriptor)], path: &'a str) -> Option<(&'a Descriptor, &'a str)> {
    let holders = directories.iter().filter_map(|(name, directory)| Some((directory, below(path, name)?)));
    let (directory, rest) = holders.min_by_key(|(_, rest)| rest.len())?;
    Some((directory, if rest.is_empty() { "." } else { rest }))
}

/// Follows symbolic links within the directory, which ConfigMap volumes consist of.
fn open(directory: &Descriptor, path: &str, flags: OpenFlags) -> Result<Descriptor, ErrorCode> {
    directory.open_at(PathFlags::SYMLINK_FOLLOW, path, flags, DescriptorFlags::READ)
}
