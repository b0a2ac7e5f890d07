//! The file tree of a container, beside Linux.
//!
//! Each line of the input is an operation and its paths, separated by spaces. It runs in a [`Tree`] of mounts and layers,
//! and in one real directory with the same files, which the kernel treats as a root.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use dhow_runtime_contract::{ImageDir, Mount, Scratch};
use dhow_tree::{Base, Last, Open, Opened, Root, Setup, Tree};
use rustix::fs::{self as sys, AtFlags, FileType, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

use crate::Outcome;

/// Lines beyond these are ignored, which limits the depth of directories.
const OPERATIONS_MAX: usize = 200;
/// The directory on the node, the path in the container, and whether it is read-only.
const MOUNTS: [(&str, &str, bool); 4] =
    [("volume", "/v", false), ("nested", "/v/n/m", false), ("config", "/r", true), ("single", "/a/f", false)];
/// The path on the node, the path in the container if it is seen there, and the content. `@` marks a link.
const FILES: [(&str, &str, &str); 14] = [
    ("secret", "", "outside"),
    ("base/a/b/c", "a/b/c", "image"),
    ("base/a/f", "", "covered"),
    ("base/a/l", "a/l", "@../v"),
    ("base/b", "b", "image"),
    ("base/l", "l", "@/a/b"),
    ("base/t/a", "t/a", "image"),
    ("base/v/a", "", "covered"),
    ("layer/c/a/b", "c/a/b", "layer"),
    ("volume/b/a", "v/b/a", "volume"),
    ("volume/l", "v/l", "@../../secret"),
    ("nested/a", "v/n/m/a", "nested"),
    ("config/a/b", "r/a/b", "config"),
    ("single", "a/f", "single"),
];

/// Checks that each operation has Linux's result unless a mount forbids it, and that nothing else on the node changes.
pub fn run(input: &[u8]) -> Outcome {
    let Ok(text) = str::from_utf8(input) else { return Outcome::Rejected };
    let dir = tempfile::tempdir().expect("creating a temporary directory");
    let node = dir.path().join("node");
    let real = dir.path().join("real");
    let tree = build(&node, &real).expect("writing the files");
    let root = File::open(&real).expect("opening the real tree");
    let fixed = || ["secret", "base", "layer", "config"].map(|name| describe(&node.join(name), ""));
    let before = fixed();
    let mut outcome = Outcome::Rejected;
    for line in text.lines().take(OPERATIONS_MAX).filter(|line| !line.contains('\0')) {
        let words: Vec<&str> = line.split(' ').collect();
        let Some(found) = in_tree(&tree, &words).transpose() else { continue };
        outcome = Outcome::Parsed;
        let found = found.map_err(|error| Errno::from_io_error(&error));
        let is_refused = matches!(found, Err(Some(Errno::BUSY | Errno::ROFS | Errno::XDEV)));
        if !(is_refused && words[1..].iter().any(|path| touches_mount(&tree, path))) {
            let mut expected = in_linux(&root, &words).map_err(|error| Errno::from_io_error(&error));
            // Versions of Linux differ in whether they check a rename's trailing slash or its ancestors first.
            let has_slash = words[0] == "rename" && words[1..].iter().any(|path| path.ends_with('/'));
            if has_slash && found == Err(Some(Errno::NOTDIR)) && expected == Err(Some(Errno::NOTEMPTY)) {
                expected = Err(Some(Errno::NOTDIR));
            }
            assert_eq!(found, expected, "{line}");
        }
    }
    assert_eq!(describe_tree(&tree, ""), describe(&real, ""));
    assert_eq!(fixed(), before, "a file changed that the container cannot write");
    outcome
}

fn build(node: &Path, real: &Path) -> io::Result<Tree> {
    for (host, guest, content) in FILES {
        for path in [node.join(host)].into_iter().chain((!guest.is_empty()).then(|| real.join(guest))) {
            path.parent().map(fs::create_dir_all).transpose()?;
            content.strip_prefix('@').map_or_else(|| fs::write(&path, content), |target| symlink(target, &path))?;
        }
    }
    fs::create_dir_all(real.join("w/w"))?;
    let mount = |(host, guest, read_only): (&str, &str, bool)| {
        let host = node.join(host);
        let guest = guest.to_owned();
        Root::mount(Mount { host, below: PathBuf::new(), guest, read_only, volume: None, is_persistent: false }, None)
    };
    let own = |(host, guest): (&str, &str)| Scratch {
        host: node.join(host),
        guest: guest.to_owned(),
        files: Vec::new(),
        read_only: false,
    };
    let layer = |(root, guest): (&str, &str)| ImageDir { root: node.join(root), guest: guest.to_owned() };
    Ok(Tree::new(Setup {
        mounts: MOUNTS.into_iter().map(mount).collect::<io::Result<_>>()?,
        scratch: [("own/root", "/"), ("own/t", "/t")].map(own).into(),
        image: [("base", "/"), ("layer", "/c")].map(layer).into(),
        working_dir: Some("/w/w".to_owned()),
        ..Setup::default()
    }))
}

/// Whether a path names a mount point, a directory above one, or something read-only.
fn touches_mount(tree: &Tree, path: &str) -> bool {
    let places = [Last::Name, Last::Follow].map(|last| tree.resolve(&Base::at("/"), path, last));
    places.iter().flatten().any(|place| {
        let holds_mount = |root: &Root| Path::new(&root.guest).starts_with(place.path());
        tree.root_of(place).read_only || tree.roots().iter().any(holds_mount)
    })
}

/// Returns `None` if the words are no operation.
fn in_tree(tree: &Tree, words: &[&str]) -> io::Result<Option<String>> {
    let at = |path, last| tree.resolve(&Base::at("/"), path, last);
    let open = |path, open: Open| match tree.open(&mut at(path, open.last())?, open)? {
        Opened::File { file, .. } => Ok(file),
        Opened::Directory { .. } => Err(io::Error::from(Errno::ISDIR)),
    };
    let write = Open { follow: true, write: true, ..Open::default() };
    match *words {
        ["read", path] => return read(open(path, Open { follow: true, ..Open::default() })?).map(Some),
        ["list", path] => return names(tree.list(&at(path, Last::Follow)?)?.into_iter()).map(Some),
        ["stat", path] => return Ok(Some(format!("{:?}", tree.status(&at(path, Last::Follow)?)?.kind))),
        ["lstat", path] => return Ok(Some(format!("{:?}", tree.status(&at(path, Last::NoFollow)?)?.kind))),
        ["readlink", path] => return at(path, Last::NoFollow)?.read_link().map(Some),
        ["write", path] => open(path, Open { create: true, truncate: true, ..write })?.write_all(path.as_bytes())?,
        ["new", path] => _ = open(path, Open { create: true, exclusive: true, ..write })?,
        ["edit", path] => open(path, write)?.write_all(b"#")?,
        ["mkdir", path] => tree.create_dir(&at(path, Last::Name)?)?,
        ["rmdir", path] => tree.remove_dir(&mut at(path, Last::Name)?)?,
        ["unlink", path] => tree.remove_file(&mut at(path, Last::Name)?)?,
        ["symlink", target, path] if !target.is_empty() => tree.symlink(target, &at(path, Last::Name)?)?,
        ["link", from, to] => {
            let mut from = at(from, Last::NoFollow)?;
            from.kind().ok_or(Errno::NOENT)?;
            tree.link(&mut from, &at(to, Last::Name)?)?;
        }
        ["rename", from, to] => {
            let mut from = at(from, Last::Name)?;
            // With two faults, Linux reports the first path's.
            tree.status(&tree.find(from.path().rsplit_once('/').unwrap_or_default().0)?)?;
            tree.rename(&mut from, &mut at(to, Last::Name)?)?;
        }
        _ => return Ok(None),
    }
    Ok(Some(String::new()))
}

fn in_linux(root: &File, words: &[&str]) -> io::Result<String> {
    let open = |path: &str, flags: OFlags| {
        let mode = if flags.contains(OFlags::CREATE) { Mode::from_raw_mode(0o644) } else { Mode::empty() };
        // A rename anywhere on the machine makes the kernel give up on `..`.
        let attempts = std::iter::repeat_with(|| sys::openat2(root, path, flags, mode, ResolveFlags::IN_ROOT));
        let mut attempts = attempts.filter(|opened| !matches!(opened, Err(Errno::AGAIN)));
        attempts.next().expect("the attempts do not end").map(File::from)
    };
    // These calls follow no link at the end of their path, so only its directory needs the root.
    let parent = |path: &str| -> io::Result<(OwnedFd, String)> {
        let start = path.trim_end_matches('/').rfind('/').map_or(0, |at| at + 1);
        let (dir, name) = if path.bytes().all(|byte| byte == b'/') { (path, ".") } else { path.split_at(start) };
        let dir = if dir.is_empty() && !path.is_empty() { "." } else { dir };
        Ok((open(dir, OFlags::PATH | OFlags::DIRECTORY)?.into(), name.to_owned()))
    };
    let kind = |file: File| io::Result::Ok(FileType::from_raw_mode(sys::fstat(file)?.st_mode));
    let pin = OFlags::PATH | OFlags::NOFOLLOW;
    let create = OFlags::WRONLY | OFlags::CREATE;
    match *words {
        ["read", path] => return read(open(path, OFlags::RDONLY)?),
        ["list", path] => {
            let entries = sys::Dir::new(open(path, OFlags::DIRECTORY)?)?;
            return names(
                entries.map(|it| it.map(|it| (it.file_name().to_string_lossy().into_owned(), it.file_type()))),
            );
        }
        ["stat", path] => return Ok(format!("{:?}", kind(open(path, OFlags::PATH)?)?)),
        ["lstat", path] => return Ok(format!("{:?}", kind(open(path, pin)?)?)),
        ["readlink", path] if kind(open(path, pin)?)? != FileType::Symlink => return Err(Errno::INVAL.into()),
        ["readlink", path] => return Ok(sys::readlinkat(open(path, pin)?, "", Vec::new())?.to_string_lossy().into()),
        ["write", path] => open(path, create | OFlags::TRUNC)?.write_all(path.as_bytes())?,
        ["new", path] => _ = open(path, create | OFlags::EXCL)?,
        ["edit", path] => open(path, OFlags::WRONLY)?.write_all(b"#")?,
        ["mkdir", path] => parent(path).and_then(|(dir, name)| Ok(sys::mkdirat(dir, name, Mode::RWXU)?))?,
        ["rmdir", path] => parent(path).and_then(|(dir, name)| Ok(sys::unlinkat(dir, name, AtFlags::REMOVEDIR)?))?,
        ["unlink", path] => parent(path).and_then(|(dir, name)| Ok(sys::unlinkat(dir, name, AtFlags::empty())?))?,
        ["symlink", target, path] => parent(path).and_then(|(dir, name)| Ok(sys::symlinkat(target, dir, name)?))?,
        ["link", from, to] => {
            let from = if kind(open(from, pin)?)? == FileType::Directory { parent(".")? } else { parent(from)? };
            let to = parent(to)?;
            sys::linkat(from.0, from.1, to.0, to.1, AtFlags::empty())?;
        }
        ["rename", from, to] => {
            let from = parent(from)?;
            let to = parent(to)?;
            sys::renameat(from.0, from.1, to.0, to.1)?;
        }
        _ => unreachable!("the tree has run it"),
    }
    Ok(String::new())
}

fn read(mut file: File) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn names(entries: impl Iterator<Item = Result<(String, FileType), Errno>>) -> io::Result<String> {
    let mut entries = entries.collect::<Result<Vec<_>, _>>()?;
    entries.retain(|(name, _)| name != "." && name != "..");
    entries.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    Ok(format!("{entries:?}"))
}

/// Lists all files at and below a real path, with their contents.
fn describe(real: &Path, path: &str) -> Vec<String> {
    let mut lines = match (fs::read_link(real), fs::read_dir(real)) {
        (Ok(target), _) => return vec![format!("{path} @{}", target.display())],
        (_, Err(_)) => return vec![format!("{path} {:?}", File::open(real).and_then(read).ok())],
        (_, Ok(entries)) => {
            let below =
                |entry: fs::DirEntry| describe(&entry.path(), &format!("{path}/{}", entry.file_name().display()));
            entries.flatten().flat_map(below).collect::<Vec<_>>()
        }
    };
    lines.push(format!("{path}/"));
    lines.sort_unstable();
    lines
}

/// The same for a canonical path of the tree.
fn describe_tree(tree: &Tree, path: &str) -> Vec<String> {
    let place = tree.resolve(&Base::at("/"), &format!(".{path}"), Last::NoFollow).expect("resolving a listed name");
    let mut lines = match (place.read_link(), tree.list(&place)) {
        (Ok(target), _) => return vec![format!("{path} @{target}")],
        (_, Err(_)) => return vec![format!("{path} {:?}", place.reopen(OFlags::RDONLY).and_then(read).ok())],
        (_, Ok(entries)) => {
            let below = |(name, _): (String, FileType)| describe_tree(tree, &format!("{path}/{name}"));
            entries.into_iter().flatten().flat_map(below).collect::<Vec<_>>()
        }
    };
    lines.push(format!("{path}/"));
    lines.sort_unstable();
    lines
}

#[cfg(test)]
mod tests {
    use dhow_types::Rng;

    const SEEDS: u64 = 200;

    fn pick<'a>(rng: &mut Rng, words: &'a str) -> &'a str {
        let words: Vec<&str> = words.split(' ').collect();
        words[rng.below(words.len() as u64) as usize]
    }

    /// Few names, so that operations meet.
    fn path(rng: &mut Rng) -> String {
        let mut path = pick(rng, "   / a/ a/b/ c/ c/a/ t/ v/ v/n/ v/n/m/ r/ w/ ../ /v/").to_owned();
        for _ in 0..rng.below(5) / 3 {
            path.extend([pick(rng, "a b c l l . .."), "/"]);
        }
        path + pick(rng, "a a a b b b c c f l l l n w a/ b/ l/ . .. l/.")
    }

    #[test]
    fn random_operations_have_the_results_of_linux() {
        for seed in 0..SEEDS {
            let rng = &mut Rng::new(seed);
            let mut script = String::new();
            for _ in 0..super::OPERATIONS_MAX {
                let one = "read list stat lstat readlink write write new edit mkdir mkdir rmdir rmdir unlink unlink";
                script += &match rng.below(3) {
                    0 => format!("{} {} {}\n", pick(rng, "symlink link rename rename"), path(rng), path(rng)),
                    _ => format!("{} {}\n", pick(rng, one), path(rng)),
                };
            }
            assert!(std::panic::catch_unwind(|| super::run(script.as_bytes())).is_ok(), "seed {seed}:\n{script}");
        }
    }
}
