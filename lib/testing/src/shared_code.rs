//! Compiled guests that tests share, also when each test has its own process.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::path::{Path, PathBuf};

/// A directory of files from the code caches of engines.
#[derive(Clone)]
pub struct SharedCode {
    root: PathBuf,
    version: String,
}

impl SharedCode {
    /// Uses the directory `root`. Its files count only while `inputs`, such as the compiler's binary, are unchanged.
    pub fn new(root: PathBuf, inputs: &[&Path]) -> io::Result<Self> {
        Ok(Self { root, version: Self::version_of(inputs)? })
    }

    /// Like [`SharedCode::new`], for programs that take long to compile. The inputs are the sources of the runtime and
    /// the versions of its dependencies, so the code outlives changes to the rest of a binary.
    pub fn of_runtime(root: PathBuf) -> io::Result<Self> {
        let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let mut inputs = ["Cargo.lock", "Cargo.toml", "wit"].map(|path| workspace.join(path)).to_vec();
        for name in ["contract", "engine", "host", "interfaces"] {
            inputs.extend(["Cargo.toml", "src"].map(|path| workspace.join("runtime").join(name).join(path)));
        }
        Ok(Self { root, version: Self::version_of(&inputs)? })
    }

    /// Returns a text that changes with any file at or below these paths.
    pub fn version_of(inputs: &[impl AsRef<Path>]) -> io::Result<String> {
        let mut hasher = DefaultHasher::new();
        for input in inputs {
            let metadata = fs::metadata(input)?;
            if metadata.is_dir() {
                let mut paths = fs::read_dir(input)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
                paths.sort();
                (Self::version_of(&paths)?, paths).hash(&mut hasher);
            } else {
                (metadata.len(), metadata.modified()?).hash(&mut hasher);
            }
        }
        Ok(format!("{:016x}", hasher.finish()))
    }

    /// Copies the shared code into an engine's cache, and returns whether there was any.
    pub fn copy_to(&self, cache: &Path) -> io::Result<bool> {
        let _lock = self.lock()?;
        copy_code(&self.root.join(&self.version), cache, "")
    }

    /// Shares the code in an engine's cache whose file names start with `prefix`.
    pub fn add_from(&self, cache: &Path, prefix: &str) -> io::Result<()> {
        let _lock = self.lock()?;
        copy_code(cache, &self.root.join(&self.version), prefix).map(drop)
    }

    /// Excludes other tests until the result is dropped, and removes the code of other versions.
    fn lock(&self) -> io::Result<File> {
        fs::create_dir_all(&self.root)?;
        let lock = File::open(&self.root)?;
        lock.lock()?;
        for entry in fs::read_dir(&self.root)? {
            let entry = entry?;
            if entry.file_name() != *self.version {
                fs::remove_dir_all(entry.path())?;
            }
        }
        fs::create_dir_all(self.root.join(&self.version))?;
        Ok(lock)
    }
}

fn copy_code(from: &Path, to: &Path, prefix: &str) -> io::Result<bool> {
    fs::create_dir_all(to)?;
    let mut found = false;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name.starts_with(prefix) && name.ends_with(".cwasm") {
            found = true;
            // A running engine must not see half a file, and a file that it has mapped must not change.
            if !to.join(&name).exists() {
                let partial = to.join(format!("{name}.partial"));
                fs::copy(from.join(&name), &partial)?;
                fs::rename(partial, to.join(name))?;
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_of_a_directory_follows_its_files() {
        let dir = std::env::temp_dir().join(format!("dhow-version-{}", std::process::id()));
        fs::create_dir_all(dir.join("src")).unwrap();
        let version = || SharedCode::version_of(&[&dir]).unwrap();
        fs::write(dir.join("src/a"), "old").unwrap();
        let old = version();
        assert_eq!(version(), old);
        fs::write(dir.join("src/a"), "newer").unwrap();
        assert_ne!(version(), old);
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn code_is_shared_until_an_input_changes() {
        let dir = std::env::temp_dir().join(format!("dhow-shared-code-{}", std::process::id()));
        fs::create_dir_all(dir.join("first")).unwrap();
        for file in ["compiler", "first/a.1.cwasm", "first/a.unnamed", "first/b.1.cwasm"] {
            fs::write(dir.join(file), file).unwrap();
        }
        let open = || SharedCode::new(dir.join("shared"), &[&dir.join("compiler")]).unwrap();
        open().add_from(&dir.join("first"), "a.").unwrap();
        assert!(open().copy_to(&dir.join("second")).unwrap());
        assert_eq!(fs::read_dir(dir.join("second")).unwrap().count(), 1);
        assert_eq!(fs::read_to_string(dir.join("second/a.1.cwasm")).unwrap(), "first/a.1.cwasm");

        fs::write(dir.join("compiler"), "a newer compiler").unwrap();
        assert!(!open().copy_to(&dir.join("third")).unwrap());
        assert_eq!(fs::read_dir(dir.join("shared")).unwrap().count(), 1);
        fs::remove_dir_all(dir).unwrap();
    }
}
