//! Volumes on disk.
//!
//! A volume of files uses the kubelet's layout, so that all its files change atomically: the files are in a directory
//! of their own, `..data` links to it, and each visible name links into `..data`. An update creates a new directory and
//! renames a new `..data` over the old one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dhow_agent::volumes::{CREATED_ANNOTATION, FilePlan, MountPlan};
use dhow_files::Found;
use dhow_health::phrase::MissingData;
use dhow_runtime_contract::Mount;
use parking_lot::RwLock;

use crate::layout::AttemptDir;
use crate::volumes::container_files::encode;

pub(crate) mod certificates;
pub(crate) mod claim;
pub(crate) mod container_files;
pub(crate) mod features;
mod former;
pub(crate) mod gates;
pub(crate) mod host_path;
pub(crate) mod identity;
pub(crate) mod local;
pub(crate) mod mounter;
pub(crate) mod removal;
pub(crate) mod set_up;
pub(crate) mod shares;
pub(crate) mod tokens;

const DATA: &str = "..data";
const DATA_NEXT: &str = "..data_tmp";

/// The capacities in bytes of the PersistentVolumes on this node's disk, by directory.
pub(crate) type VolumeSizes = Arc<RwLock<BTreeMap<PathBuf, u64>>>;

/// Why a volume is not there.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DiskError {
    /// The disk said no. Where a volume lies is not for the pod's owner to know.
    #[error("cannot use the volume's directory on the node")]
    Io(#[source] io::Error),
    /// A host path is not what the pod says.
    #[error("hostPath type check failed: `{path}` is not a {wanted}")]
    HostPath {
        /// The path.
        path: String,
        /// What it should be.
        wanted: &'static str,
    },
    /// A type of host path that no guest could use.
    #[error("a guest cannot use a host path of type `{0}`; use Directory or File")]
    NoSuchType(String),
    /// Nobody has allowed the path.
    #[error(
        "the host path `{0}` is not allowed on this node; use emptyDir or persistentVolumeClaim, or start the agent with --allow-host-path"
    )]
    NotAllowed(String),
    /// The host has no memory that looks like files.
    #[error("this node does not support an emptyDir in memory; use the default medium")]
    NoMemory,
    /// A name that could leave the directory of volumes.
    #[error("`{0}` is not a valid name for a volume directory")]
    BadName(String),
    /// A local volume that was created once is not on this machine's disk.
    #[error(
        "{missing}; restore its directory, or start empty with `kubectl annotate pv {0} {CREATED_ANNOTATION}-`",
        missing = MissingData(.0)
    )]
    Lost(String),
    /// Another directory has taken the place of a local volume's.
    #[error(
        "the directory of PersistentVolume `{}` was replaced; once it has all data, including the hidden `.dhow`, accept it by deleting `{}` on the node",
        .0, .1.display()
    )]
    Replaced(String, PathBuf),
    /// The directory of a local volume has gone missing since the Pod was set up.
    #[error("{missing}; restore its directory, or delete the Pod", missing = MissingData(.0))]
    Vanished(String),
    /// The node may not use the volume at present.
    #[error("this node does not hold the volume's current data; see the claim's conditions")]
    Fenced,
    /// Nothing is there to be mounted.
    #[error("the subPath `{0}` does not exist in the volume, and is not created for a read-only mount")]
    NoSubPath(String),
    /// A link leads out of the volume.
    #[error("the subPath `{0}` escapes its volume")]
    Escapes(String),
}

fn io_at(path: &Path) -> impl FnOnce(io::Error) -> DiskError + '_ {
    move |source| {
        tracing::debug!(path = %path.display(), %source, "cannot use a volume");
        DiskError::Io(source)
    }
}

/// Makes the files of a volume be `files`, all at one moment. Does nothing if they are.
pub(crate) fn write_files(dir: &Path, files: &BTreeMap<String, FilePlan>) -> Result<bool, DiskError> {
    fs::create_dir_all(dir).map_err(io_at(dir))?;
    let current = fs::read_link(dir.join(DATA)).ok();
    if let Some(current) = &current
        && read_files(&dir.join(current)).is_ok_and(|found| found == contents(files))
    {
        return Ok(false);
    }
    let generation = next_generation(current.as_deref());
    let fresh = dir.join(&generation);
    // What an interrupted update left.
    remove_if_there(fs::remove_dir_all(&fresh), &fresh)?;
    write_generation(&fresh, files)?;
    let next = dir.join(DATA_NEXT);
    remove_if_there(fs::remove_file(&next), &next)?;
    symlink(&generation, &next).map_err(io_at(&next))?;
    fs::rename(&next, dir.join(DATA)).map_err(io_at(&next))?;
    link_names(dir, files)?;
    if let Some(old) = current.filter(|old| *old != Path::new(&generation)) {
        let old = dir.join(old);
        remove_if_there(fs::remove_dir_all(&old), &old)?;
    }
    Ok(true)
}

fn contents(files: &BTreeMap<String, FilePlan>) -> BTreeMap<String, Vec<u8>> {
    files.iter().map(|(path, file)| (path.clone(), file.bytes.clone())).collect()
}

/// `..gen1`, `..gen2`, …
fn next_generation(current: Option<&Path>) -> String {
    let number = current.and_then(|c| c.to_str()?.strip_prefix("..gen")?.parse::<u64>().ok());
    format!("..gen{}", number.unwrap_or(0) + 1)
}

fn write_generation(dir: &Path, files: &BTreeMap<String, FilePlan>) -> Result<(), DiskError> {
    fs::create_dir_all(dir).map_err(io_at(dir))?;
    for (name, file) in files {
        let path = dir.join(name);
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent).map_err(io_at(parent))?;
        }
        fs::write(&path, &file.bytes).map_err(io_at(&path))?;
        fs::set_permissions(&path, fs::Permissions::from_mode(file.mode)).map_err(io_at(&path))?;
    }
    Ok(())
}

/// Makes a link into `..data` for each visible name, and removes those of names that are gone.
fn link_names(dir: &Path, files: &BTreeMap<String, FilePlan>) -> Result<(), DiskError> {
    let names: BTreeSet<&str> = files.keys().filter_map(|path| path.split('/').next()).collect();
    for name in &names {
        let link = dir.join(name);
        match symlink(Path::new(DATA).join(name), &link) {
            Err(err) if err.kind() == io::ErrorKind::AlreadyExists => {}
            result => result.map_err(io_at(&link))?,
        }
    }
    for entry in fs::read_dir(dir).map_err(io_at(dir))?.flatten() {
        let name = entry.file_name();
        let stale = name.to_str().is_some_and(|name| !name.starts_with("..") && !names.contains(name));
        if stale {
            fs::remove_file(entry.path()).map_err(io_at(&entry.path()))?;
        }
    }
    Ok(())
}

fn read_files(dir: &Path) -> io::Result<BTreeMap<String, Vec<u8>>> {
    let mut files = BTreeMap::new();
    let mut open = vec![PathBuf::new()];
    while let Some(below) = open.pop() {
        for entry in fs::read_dir(dir.join(&below))? {
            let entry = entry?;
            let path = below.join(entry.file_name());
            if entry.file_type()?.is_dir() {
                open.push(path);
            } else if let Some(name) = path.to_str() {
                files.insert(name.to_owned(), fs::read(entry.path())?);
            }
        }
    }
    Ok(files)
}

fn remove_if_there(result: io::Result<()>, path: &Path) -> Result<(), DiskError> {
    removal::if_there(result).map_err(io_at(path))
}

/// Where a volume lies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VolumeDir {
    /// A directory that no guest can replace.
    pub(crate) root: PathBuf,
    /// The volume in it, if it is not the directory itself: a guest may put something else there at any time.
    pub(crate) below: PathBuf,
}

impl VolumeDir {
    /// The path to the volume, for those that nothing can be shown by a link.
    pub(crate) fn path(&self) -> PathBuf {
        if self.below.as_os_str().is_empty() { self.root.clone() } else { self.root.join(&self.below) }
    }
}

impl From<PathBuf> for VolumeDir {
    fn from(root: PathBuf) -> Self {
        Self { root, below: PathBuf::new() }
    }
}

/// The mount of a container, with what it needs on disk: a directory, or a single file. `private` is for what is made for
/// this container alone; what is there of an earlier call stays.
pub(crate) fn mount(volume: &VolumeDir, plan: &MountPlan, private: &AttemptDir) -> Result<Mount, DiskError> {
    let VolumeDir { root, below } = volume;
    if !root.exists() {
        fs::create_dir_all(root).map_err(io_at(root))?;
        open_to_all(root)?;
    }
    let mut host = root.clone();
    let mut below = below.clone();
    if plan.frozen {
        (host, below) = (private.beside(root).join(encode(&plan.guest)), PathBuf::new());
        if !host.exists() {
            keep(&sub_path(volume, plan)?, &host).map_err(io_at(&host))?;
        }
    } else if !plan.sub_path.is_empty() {
        sub_path(volume, plan)?;
        below.push(&plan.sub_path);
    }
    let guest = plan.guest.clone();
    let read_only = plan.read_only;
    Ok(Mount { host, below, guest, read_only, volume: Some(plan.volume.clone()), is_persistent: plan.is_persistent })
}

/// Gives a new volume the permissions that it has in Kubernetes; programs learn them by `dhow:pod/files`. Nobody else comes
/// to it: the agent's own directories are above.
pub(crate) fn open_to_all(dir: &Path) -> Result<(), DiskError> {
    fs::set_permissions(dir, fs::Permissions::from_mode(0o777)).map_err(io_at(dir))
}

/// Sees to it that the path is there. A guest may have made links in a volume: what they lead to must lie inside of it,
/// before anything is made there.
fn sub_path(volume: &VolumeDir, plan: &MountPlan) -> Result<Found, DiskError> {
    let path = Path::new(&plan.sub_path);
    let within = Found::open(&volume.root, &volume.below).map_err(io_at(&volume.root))?;
    // Of a volume of files, the part is there or never will be. Of others, it is made for who may only read as well: somebody
    // else may write to it later.
    let found = if plan.frozen { Found::open(&within.path(), path) } else { Found::make(&within.path(), path) };
    found.map_err(|error| match error.kind() {
        io::ErrorKind::CrossesDevices => DiskError::Escapes(plan.sub_path.clone()),
        io::ErrorKind::NotFound => DiskError::NoSubPath(plan.sub_path.clone()),
        _ => io_at(path)(error),
    })
}

/// Makes a part of a volume of files last under a name of its own, whatever the volume holds later.
fn keep(found: &Found, name: &Path) -> io::Result<()> {
    if let Some(parent) = name.parent() {
        fs::create_dir_all(parent)?;
    }
    link_all(&fs::canonicalize(found.path())?, name)
}

/// Nobody writes to these files, so that a second name is as good as a copy, which is for file systems without them.
fn link_all(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        return fs::hard_link(from, to).or_else(|_| fs::copy(from, to).map(drop));
    }
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        link_all(&entry.path(), &to.join(entry.file_name()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(pairs: &[(&str, &str)]) -> BTreeMap<String, FilePlan> {
        let one = |(path, text): &(&str, &str)| {
            ((*path).to_owned(), FilePlan { bytes: text.as_bytes().to_vec(), mode: 0o644 })
        };
        pairs.iter().map(one).collect()
    }

    fn visible(dir: &Path) -> Vec<String> {
        let mut names: Vec<_> =
            fs::read_dir(dir).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn files_change_together() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("v");
        assert!(write_files(&dir, &files(&[("a", "1"), ("sub/b", "2")])).unwrap());
        assert_eq!(visible(&dir), ["..data", "..gen1", "a", "sub"]);
        assert_eq!(fs::read_to_string(dir.join("sub/b")).unwrap(), "2");
        let open = fs::read_link(dir.join("a")).unwrap();
        assert_eq!(open, Path::new("..data/a"));

        assert!(!write_files(&dir, &files(&[("a", "1"), ("sub/b", "2")])).unwrap(), "nothing changed");
        assert!(write_files(&dir, &files(&[("a", "3"), ("c", "4")])).unwrap());
        assert_eq!(visible(&dir), ["..data", "..gen2", "a", "c"]);
        assert_eq!(fs::read_to_string(dir.join("a")).unwrap(), "3");
    }

    /// Whoever goes by `..data` finds all files of one content, or, if it is replaced meanwhile, none.
    #[test]
    fn a_reader_never_sees_a_mix() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().to_owned();
        write_files(&dir, &files(&[("a", "0"), ("sub/b", "0")])).unwrap();
        let done = std::sync::atomic::AtomicBool::new(false);
        std::thread::scope(|threads| {
            threads.spawn(|| {
                for round in 1..=500 {
                    let word = round.to_string();
                    write_files(&dir, &files(&[("a", &word), ("sub/b", &word)])).unwrap();
                }
                done.store(true, std::sync::atomic::Ordering::Relaxed);
            });
            let mut whole = 0;
            let deadline = dhow_testing::Deadline::new("the writer to finish");
            while !done.load(std::sync::atomic::Ordering::Relaxed) || whole == 0 {
                deadline.check();
                let now = dir.join(fs::read_link(dir.join(DATA)).expect("there is always a content"));
                if let (Ok(a), Ok(b)) = (fs::read(now.join("a")), fs::read(now.join("sub/b"))) {
                    assert_eq!(a, b);
                    whole += 1;
                }
            }
        });
        assert_eq!(fs::read_to_string(dir.join("sub/b")).unwrap(), "500");
    }

    #[test]
    fn an_interrupted_update_is_done_again() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path();
        write_files(dir, &files(&[("a", "1")])).unwrap();
        fs::create_dir(dir.join("..gen2")).unwrap();
        fs::write(dir.join("..gen2/half"), "x").unwrap();
        symlink("..gen2", dir.join(DATA_NEXT)).unwrap();
        write_files(dir, &files(&[("a", "2")])).unwrap();
        assert_eq!(visible(dir), ["..data", "..gen2", "a"]);
        assert_eq!(visible(&dir.join("..data")), ["a"]);
    }

    #[test]
    fn a_part_of_a_volume_of_files_stays_as_it_was_when_its_container_started() {
        let root = tempfile::tempdir().unwrap();
        let volume = VolumeDir::from(root.path().join("v"));
        let write = |word: &str| write_files(&volume.root, &files(&[("part/deep/a", word), ("b", word)])).unwrap();
        // What the container has opened, and where a command that is executed in it looks.
        let open = |attempt: &str, sub_path: &str| {
            let volume_name = "v".to_owned();
            let guest = format!("/{sub_path}");
            let sub_path = sub_path.to_owned();
            let plan =
                MountPlan { volume: volume_name, sub_path, guest, read_only: true, frozen: true, is_persistent: false };
            let Mount { host, below, .. } = mount(&volume, &plan, &root.path().join(attempt).into()).unwrap();
            Found::open(&host, &below).unwrap()
        };
        write("1");
        let part = open("0", "part");
        let file = open("0", "b");
        for word in ["2", "3"] {
            write(word);
            let found = [
                part.path().join("deep/a"),
                open("0", "part").path().join("deep/a"),
                file.path(),
                open("0", "b").path(),
            ]
            .map(|path| fs::read_to_string(path).unwrap());
            assert_eq!(found, ["1"; 4]);
        }
        assert_eq!(fs::read_to_string(open("1", "part").path().join("deep/a")).unwrap(), "3", "after a restart");
        write_files(&volume.root, &files(&[("c", "4")])).unwrap();
        assert_eq!(fs::read_to_string(open("0", "b").path()).unwrap(), "1", "also when there is no such file any more");
    }

    #[test]
    fn a_sub_path_is_made_and_cannot_leave_the_volume() {
        let root = tempfile::tempdir().unwrap();
        let volume = root.path().join("pods/v");
        let mount = |volume: &Path, plan: &MountPlan| {
            mount(&VolumeDir::from(volume.to_owned()), plan, &root.path().to_owned().into())
        };
        let plan = |sub_path: &str| MountPlan {
            volume: "v".into(),
            sub_path: sub_path.into(),
            guest: "/data".into(),
            read_only: false,
            frozen: false,
            is_persistent: false,
        };
        let made = mount(&volume, &plan("a/b")).unwrap();
        assert!(made.host == volume && made.below == Path::new("a/b") && volume.join("a/b").is_dir());
        symlink("../..", volume.join("out")).unwrap();
        for sub_path in ["out", "out/made"] {
            assert!(matches!(mount(&volume, &plan(sub_path)), Err(DiskError::Escapes(_))), "{sub_path}");
        }
        assert!(!root.path().join("made").exists(), "nothing is made outside");
        let read_only = MountPlan { read_only: true, ..plan("later") };
        assert!(mount(&volume, &read_only).is_ok() && volume.join("later").is_dir());
        let of_files = MountPlan { read_only: true, frozen: true, ..plan("none") };
        let error = mount(&volume, &of_files).unwrap_err().to_string();
        assert!(error.contains("`none` does not exist") && !error.contains("pods/v"), "{error}");
        fs::write(volume.join("file"), "").unwrap();
        assert_eq!(mount(&volume, &plan("file")).unwrap().below, Path::new("file"));
    }
}
