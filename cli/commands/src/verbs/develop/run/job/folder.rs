//! Lists the local folder, and packs it for the Pod.

use super::results::STAGING_PREFIX;
use crate::project::ignored;
use anyhow::{Context as _, anyhow, bail};
use dhow_cli_core::run::job::Directory;
use dhow_cli_core::run::job::folder::{Omission, SENT_MAX, Size, omission_report, stays_inside};
use dhow_cli_core::run::job::results::{Item, Items};
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use tar::{EntryType, Header};

/// The entries of a folder that are sent, and those that are not. Paths are relative to the folder.
pub(super) struct Folder {
    /// With the canonical path on this machine.
    pub(super) directory: Directory,
    entries: BTreeMap<PathBuf, Kind>,
    omitted: BTreeMap<Omission, Vec<PathBuf>>,
    size: Size,
}

enum Kind {
    Directory,
    File,
    Link(PathBuf),
}

/// A reader that computes the digest of what passes.
pub(super) struct Hashing<R> {
    inner: R,
    hash: Sha256,
}

impl Folder {
    /// Lists a folder. `program` is sent even if Git ignores it.
    pub(super) fn scan(directory: Directory, program: Option<&Path>) -> anyhow::Result<Self> {
        let context = || format!("cannot send the folder `{}`", directory.host.display());
        let host = directory.host.canonicalize().with_context(context)?;
        let (mut sources, ignored) = ignored::partition(&host);
        sources.extend(program.map(Path::to_owned));
        let mut folder = Self {
            directory: Directory { host, guest: directory.guest.clone() },
            entries: BTreeMap::new(),
            omitted: BTreeMap::new(),
            size: Size::default(),
        };
        let mut pending = vec![PathBuf::new()];
        while let Some(parent) = pending.pop() {
            pending.extend(folder.add_children(&parent, &sources, &ignored).with_context(context)?);
        }
        folder.omitted.values_mut().for_each(|paths| paths.sort());
        Ok(folder)
    }

    pub(super) fn omission_report(&self) -> Vec<String> {
        omission_report(&self.omitted)
    }

    /// Adds the entries to an archive of the container's root, and returns their content.
    pub(super) fn pack(&self, archive: &mut tar::Builder<impl Write>) -> anyhow::Result<Items> {
        let guest = &self.directory.guest;
        let prefix = guest.strip_prefix("/").unwrap_or(guest);
        let mut sent = Items::new();
        for (path, kind) in &self.entries {
            let file = self.directory.host.join(path);
            let item = append(archive, &prefix.join(path), &file, kind);
            sent.insert(path.clone(), item.with_context(|| format!("reading `{}`", file.display()))?);
        }
        Ok(sent)
    }

    /// Adds the entries of a directory, and returns those that have to be listed in turn.
    fn add_children(
        &mut self,
        parent: &Path,
        sources: &BTreeSet<PathBuf>,
        ignored: &BTreeSet<PathBuf>,
    ) -> anyhow::Result<Vec<PathBuf>> {
        let full = self.directory.host.join(parent);
        let listed = fs::read_dir(&full).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let mut directories = Vec::new();
        for entry in listed.with_context(|| format!("listing `{}`", full.display()))? {
            let path = parent.join(entry.file_name());
            if path.ends_with(".git") {
                continue;
            }
            // Another run in this folder may be filling or removing its staging directory.
            let is_directory = entry.file_type().map_or(true, |kind| kind.is_dir());
            if is_directory && path.to_string_lossy().starts_with(STAGING_PREFIX) {
                self.omit(Omission::Results, path);
                continue;
            }
            let metadata = entry.metadata().with_context(|| format!("reading `{}`", entry.path().display()))?;
            if path.to_str().is_none() {
                self.omit(Omission::Unsupported, path);
            } else if metadata.is_dir() {
                // An ignored directory is sent empty, because tools often expect the one for their output.
                if has_below(ignored, &path) && !has_below(sources, &path) {
                    self.omit(Omission::Ignored, path.join(""));
                } else {
                    directories.push(path.clone());
                }
                self.add(path, Kind::Directory, 0)?;
            } else if !sources.contains(&path) {
                self.omit(Omission::Ignored, path);
            } else if metadata.is_file() {
                self.add(path, Kind::File, metadata.len())?;
            } else if metadata.is_symlink() {
                match fs::read_link(entry.path())? {
                    target if target.to_str().is_none() => self.omit(Omission::Unsupported, path),
                    target if stays_inside(&path, &target) => self.add(path, Kind::Link(target), 0)?,
                    _ => self.omit(Omission::OuterLink, path),
                }
            } else {
                self.omit(Omission::Unsupported, path);
            }
        }
        Ok(directories)
    }

    fn add(&mut self, path: PathBuf, kind: Kind, bytes: u64) -> anyhow::Result<()> {
        self.entries.insert(path, kind);
        let counted = self.size.add(bytes, SENT_MAX);
        counted.map_err(|err| anyhow!("{err}\nhint: name a smaller folder, or add what is not needed to `.gitignore`"))
    }

    fn omit(&mut self, why: Omission, path: PathBuf) {
        self.omitted.entry(why).or_default().push(path);
    }
}

fn has_below(files: &BTreeSet<PathBuf>, directory: &Path) -> bool {
    files.range(directory.to_owned()..).next().is_some_and(|file| file.starts_with(directory))
}

fn append(archive: &mut tar::Builder<impl Write>, name: &Path, path: &Path, kind: &Kind) -> anyhow::Result<Item> {
    let mut header = Header::new_gnu();
    header.set_mode(0o755);
    header.set_size(0);
    match kind {
        Kind::Directory => {
            header.set_entry_type(EntryType::Directory);
            archive.append_data(&mut header, name, io::empty())?;
            Ok(Item::Directory)
        }
        Kind::Link(target) => {
            header.set_entry_type(EntryType::Symlink);
            archive.append_link(&mut header, name, target)?;
            Ok(Item::Link(target.clone()))
        }
        Kind::File => {
            // A link or a pipe may have taken the file's place since it was listed.
            let file = File::options().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path)?;
            let metadata = file.metadata()?;
            header.set_size(metadata.len());
            header.set_mtime(metadata.mtime().try_into().unwrap_or_default());
            let mut content = Hashing::new(file).take(metadata.len());
            archive.append_data(&mut header, name, &mut content)?;
            if content.limit() > 0 {
                bail!("it became shorter while it was sent");
            }
            Ok(content.into_inner().item())
        }
    }
}

impl<R> Hashing<R> {
    pub(super) fn new(inner: R) -> Self {
        Self { inner, hash: Sha256::new() }
    }

    /// Returns the file that has been read.
    pub(super) fn item(self) -> Item {
        Item::File(self.hash.finalize().into())
    }
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.inner.read(buffer).inspect(|count| self.hash.update(&buffer[..*count]))
    }
}
