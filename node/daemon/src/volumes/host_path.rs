//! Host paths that Pods may mount: none, unless the node's operator allows them.

use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};

use dhow_files::Found;

use super::{DiskError, VolumeDir, io_at};

/// What pods may mount of the host: everything below these directories.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostPaths(Vec<PathBuf>);

impl HostPaths {
    pub(crate) fn new(allowed: Vec<PathBuf>) -> Self {
        for path in allowed.iter().filter(|path| !path.exists()) {
            tracing::warn!(path = %path.display(), "an allowed host path does not exist: create it first");
        }
        Self(allowed)
    }

    /// The path as it really is, made if the pod asks for that; refused if it is not what the pod says, or not allowed.
    /// A pod may have put a link on the way: what counts is where it leads.
    pub(crate) fn open(&self, path: &str, kind: &str) -> Result<VolumeDir, DiskError> {
        let asked = Path::new(path);
        let plain = |part: Component<'_>| matches!(part, Component::RootDir | Component::Normal(_) | Component::CurDir);
        if !asked.is_absolute() || !asked.components().all(plain) {
            return Err(DiskError::NotAllowed(path.to_owned()));
        }
        let there = asked.ancestors().find(|path| path.exists()).unwrap_or(Path::new("/"));
        let real = fs::canonicalize(there).map_err(io_at(there))?;
        // What is missing is made below what is allowed.
        let missing = asked.strip_prefix(there).unwrap_or(Path::new(""));
        let allowed = |prefix: &PathBuf| {
            let root = fs::canonicalize(prefix).ok()?;
            let below = real.strip_prefix(&root).ok()?.components().chain(missing.components()).collect();
            Some(VolumeDir { root, below })
        };
        let place = self.0.iter().find_map(allowed).ok_or_else(|| DiskError::NotAllowed(path.to_owned()))?;
        let VolumeDir { root, below } = &place;
        let failed = io_at(asked);
        let found = match Found::open(root, below) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            found => Some(found.and_then(|found| Ok((found.is_dir()?, found.is_file()?))).map_err(io_at(asked))?),
        };
        let (is_dir, is_file) = found.unwrap_or_default();
        let wanted = match kind {
            // Of a pod that says nothing, too: container runtimes make what they are to mount.
            "" | "DirectoryOrCreate" if is_dir || found.is_none() => {
                Found::make(root, below).map_err(failed)?;
                return Ok(place);
            }
            "FileOrCreate" if is_file || found.is_none() => {
                if found.is_none() {
                    make_file(root, below).map_err(failed)?;
                }
                return Ok(place);
            }
            "" if is_file => return Ok(place),
            "Directory" if is_dir => return Ok(place),
            "File" if is_file => return Ok(place),
            "" => "file or directory",
            "Directory" | "DirectoryOrCreate" => "directory",
            "File" | "FileOrCreate" => "file",
            // A guest could do nothing with these.
            _ => return Err(DiskError::NoSuchType(kind.to_owned())),
        };
        Err(DiskError::HostPath { path: path.to_owned(), wanted })
    }
}

/// Makes an empty file in a directory that is there.
fn make_file(root: &Path, below: &Path) -> io::Result<()> {
    let (dir, name) = below.parent().zip(below.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    let dir = Found::open(root, dir)?;
    fs::File::create_new(dir.path().join(name)).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn only_what_is_allowed_can_be_mounted_and_links_do_not_help() {
        let root = tempfile::tempdir().unwrap();
        let root = fs::canonicalize(root.path()).unwrap();
        for dir in ["open/dir", "closed"] {
            fs::create_dir_all(root.join(dir)).unwrap();
        }
        fs::write(root.join("open/file"), "x").unwrap();
        symlink("../closed", root.join("open/out")).unwrap();
        symlink("dir", root.join("open/in")).unwrap();
        let allowed = HostPaths::new(vec![root.join("open")]);
        let open = |path: &str, kind: &str| {
            let path = format!("{}/{path}", root.display());
            allowed.open(&path, kind).map(|found| found.path().strip_prefix(&root).unwrap().display().to_string())
        };
        for (path, kind, wanted) in [
            ("open", "", "open"),
            ("open/dir", "Directory", "open/dir"),
            ("open/in", "Directory", "open/dir"),
            ("open/file", "File", "open/file"),
            ("open/new/deep", "DirectoryOrCreate", "open/new/deep"),
            ("open/in/made", "DirectoryOrCreate", "open/dir/made"),
            ("open/log", "FileOrCreate", "open/log"),
            ("open/data", "", "open/data"),
        ] {
            assert_eq!(open(path, kind).unwrap(), wanted, "{path} {kind}");
        }
        for (path, kind, wanted) in [
            ("closed", "", "is not allowed"),
            ("open/out", "", "is not allowed"),
            ("open/out/made", "DirectoryOrCreate", "is not allowed"),
            ("open/../closed", "", "is not allowed"),
            ("open/file", "Directory", "is not a directory"),
            ("open/file", "DirectoryOrCreate", "is not a directory"),
            ("open/dir", "File", "is not a file"),
            ("open/none", "Directory", "is not a directory"),
            ("open/none", "File", "is not a file"),
            ("closed/made", "", "is not allowed"),
            ("open/dir", "Socket", "`Socket`"),
        ] {
            let error = open(path, kind).unwrap_err().to_string();
            assert!(error.contains(wanted), "{path} {kind}: {error}");
        }
        assert!(!root.join("closed/made").exists());
        assert!(HostPaths::default().open("/", "").is_err(), "nothing is allowed unless somebody says so");
    }
}
