//! Paths, and what they name.

use std::fs;
use std::io;
use std::time::SystemTime;

use crate::platform;

/// What a path names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A file.
    File,
    /// A directory.
    Dir,
    /// A symbolic link.
    Link,
}

/// What is known of a path.
#[derive(Clone, Copy, Debug)]
pub struct Stat {
    /// What it names.
    pub kind: Kind,
    /// How many bytes it has.
    pub size: u64,
    /// When it was changed last.
    pub modified: SystemTime,
}

/// A path from the root, without `.` and `..`.
pub fn resolve(dir: &str, path: &str) -> String {
    let whole = if path.starts_with('/') { path.to_owned() } else { format!("{dir}/{path}") };
    let mut parts: Vec<&str> = Vec::new();
    for part in whole.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

/// How many links a path may have. Whatever opens one with more of them refuses.
const LINKS_MAX: usize = 40;

/// Where a path from the root leads, without links.
pub fn real(path: &str) -> String {
    let parts =
        |path: &str| path.split('/').rev().filter(|part| !part.is_empty()).map(str::to_owned).collect::<Vec<_>>();
    let (mut real, mut left, mut links) = ("/".to_owned(), parts(path), 0);
    while let Some(part) = left.pop() {
        let next = resolve(&real, &part);
        match fs::read_link(&next) {
            Ok(target) if links < LINKS_MAX => {
                let target = target.to_string_lossy();
                if target.starts_with('/') {
                    real = "/".to_owned();
                }
                left.extend(parts(&target));
                links += 1;
            }
            _ => real = next,
        }
    }
    real
}

/// A name in a directory.
pub fn join(dir: &str, name: &str) -> String {
    if dir.ends_with('/') { format!("{dir}{name}") } else { format!("{dir}/{name}") }
}

/// What a path names, the link itself if it is one.
pub fn stat_link(path: &str) -> io::Result<Stat> {
    crate::io::settle()?;
    fs::symlink_metadata(path).map(stat_of)
}

/// What a path names, after all links.
pub fn stat(path: &str) -> io::Result<Stat> {
    crate::io::settle()?;
    fs::metadata(path).map(stat_of)
}

fn stat_of(meta: fs::Metadata) -> Stat {
    let kind = match (meta.is_dir(), meta.is_symlink()) {
        (true, _) => Kind::Dir,
        (_, true) => Kind::Link,
        _ => Kind::File,
    };
    Stat { kind, size: meta.len(), modified: meta.modified().unwrap_or(SystemTime::UNIX_EPOCH) }
}

/// Whether the path names a directory.
pub fn is_dir(path: &str) -> bool {
    stat(path).is_ok_and(|stat| stat.kind == Kind::Dir)
}

/// The names in a directory, in order.
pub fn list(path: &str) -> io::Result<Vec<String>> {
    let names = fs::read_dir(path)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}

/// Removes a file, or a directory with everything in it.
pub fn remove_all(path: &str) -> io::Result<()> {
    if stat_link(path)?.kind != Kind::Dir {
        return fs::remove_file(path);
    }
    for name in list(path)? {
        if platform::step() {
            return Err(platform::broken_off());
        }
        remove_all(&join(path, &name))?;
    }
    fs::remove_dir(path)
}

/// What went wrong with a path, in words.
pub fn why(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => "No such file or directory".to_owned(),
        io::ErrorKind::AlreadyExists => "File exists".to_owned(),
        io::ErrorKind::IsADirectory => "Is a directory".to_owned(),
        io::ErrorKind::NotADirectory => "Not a directory".to_owned(),
        io::ErrorKind::DirectoryNotEmpty => "Directory not empty".to_owned(),
        io::ErrorKind::ReadOnlyFilesystem => "Read-only file system".to_owned(),
        io::ErrorKind::PermissionDenied => "Permission denied".to_owned(),
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_resolved_by_their_text() {
        for (dir, path, expected) in
            [("/a/b", "../c", "/a/c"), ("/", "x//y/.", "/x/y"), ("/a", "/z/", "/z"), ("/", "../..", "/")]
        {
            assert_eq!(resolve(dir, path), expected);
        }
    }
}
