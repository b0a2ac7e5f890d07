//! Atomically writes the cluster's entries to a kubeconfig file that may contain other clusters.

use crate::{owner, paths};
use anyhow::{Context as _, anyhow};
use dhow_cli_core::kubeconfig::{Current, check, merge};
use dhow_files::Access;
use std::fs::{self, OpenOptions};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long a lock is waited for. `kubectl` holds it for some milliseconds; an older one was left by a killed process.
const LOCK_AGE_MAX: Duration = Duration::from_secs(2);

/// The time between two attempts to take it.
const LOCK_RETRY: Duration = Duration::from_millis(10);

/// Returns the `--kubeconfig` path, or the default in the data directory. Fails if the file exists and is not a
/// kubeconfig.
pub(crate) fn checked_path(named: Option<&PathBuf>, data_dir: &Path) -> anyhow::Result<PathBuf> {
    let path = named.cloned().unwrap_or_else(|| paths::kubeconfig(data_dir));
    check(&read(&path)?).map_err(|err| untouched(&path, &err))?;
    Ok(path)
}

/// Adds or renews the entries of the kubeconfig `own`.
pub(crate) fn write(path: &Path, own: &str, current: Current) -> anyhow::Result<()> {
    owner::as_caller(path, || merge_into(path, own, current))
}

fn merge_into(path: &Path, own: &str, current: Current) -> anyhow::Result<()> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    fs::create_dir_all(dir).with_context(|| format!("creating the directory `{}`", dir.display()))?;
    // A link stays one, and its target changes.
    let path = &fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let _lock = Lock::take(path).with_context(|| format!("locking `{}`", path.display()))?;
    let before = read(path)?;
    let after = merge(&before, own, current).map_err(|err| untouched(path, &err))?;
    if after == before {
        return Ok(());
    }
    dhow_files::write(path, after.as_bytes(), Access::Private).with_context(|| format!("writing `{}`", path.display()))
}

fn read(path: &Path) -> anyhow::Result<String> {
    match dhow_files::read_user_text(path) {
        Ok(text) => Ok(text),
        Err(err) if err.kind() == ErrorKind::NotFound => Ok(String::new()),
        Err(err) if err.kind() == ErrorKind::InvalidData => Err(untouched(path, &err)),
        Err(err) => Err(err).with_context(|| format!("reading `{}`", path.display())),
    }
}

fn untouched(path: &Path, why: &dyn std::fmt::Display) -> anyhow::Error {
    let path = path.display();
    anyhow!("the file `{path}` was not modified: {why}\nhint: choose another file with --kubeconfig, or move this one")
}

/// The lock by which `kubectl config` and other tools keep out of each other's way: a file beside the kubeconfig.
struct Lock(PathBuf);

impl Lock {
    fn take(path: &Path) -> std::io::Result<Self> {
        let mut name = path.as_os_str().to_owned();
        name.push(".lock");
        let lock = PathBuf::from(name);
        let mut begun = Instant::now();
        loop {
            match OpenOptions::new().write(true).create_new(true).open(&lock) {
                Ok(_) => return Ok(Self(lock)),
                Err(err) if err.kind() != ErrorKind::AlreadyExists => return Err(err),
                Err(_) if begun.elapsed() < LOCK_AGE_MAX => std::thread::sleep(LOCK_RETRY),
                Err(_) => {
                    // Its owner may be done at this very moment.
                    let _removed = fs::remove_file(&lock);
                    begun = Instant::now();
                }
            }
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Somebody who took it for abandoned has removed it.
        let _removed = fs::remove_file(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: &str = "clusters: [{name: dhow, cluster: {server: 'https://a:1'}}]\ncurrent-context: dhow\n";

    #[test]
    fn other_clusters_in_the_file_stay() {
        let dir = tempfile::tempdir().unwrap();
        let real = dir.path().join("real");
        let link = dir.path().join("config");
        fs::write(&real, "clusters: [{name: prod, cluster: {server: 'https://p:1'}}]\n").unwrap();
        std::os::unix::fs::symlink(&real, &link).unwrap();
        assert_eq!(checked_path(Some(&link), dir.path()).unwrap(), link);
        write(&link, OWN, Current::Switch).unwrap();
        let text = fs::read_to_string(&real).unwrap();
        assert!(text.contains("https://p:1") && text.contains("https://a:1") && link.is_symlink(), "{text}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2, "neither a lock nor a part is left");
    }

    #[test]
    fn a_file_of_something_else_is_refused_and_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notes");
        for bytes in [&b"a: b: c\n"[..], b"shopping: [milk\n", b"\xff\xd8\xff", b"just words"] {
            fs::write(&path, bytes).unwrap();
            for err in
                [checked_path(Some(&path), dir.path()).unwrap_err(), write(&path, OWN, Current::Keep).unwrap_err()]
            {
                assert!(err.to_string().contains("was not modified"), "{err}");
            }
            assert_eq!(fs::read(&path).unwrap(), bytes);
        }
    }

    #[test]
    fn a_lock_that_somebody_left_is_taken_over() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new/config");
        fs::create_dir(dir.path().join("new")).unwrap();
        fs::write(dir.path().join("new/config.lock"), "").unwrap();
        write(&path, OWN, Current::Keep).unwrap();
        assert!(path.exists() && !dir.path().join("new/config.lock").exists());
    }
}
