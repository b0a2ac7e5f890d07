//! Tells the directory of a `local` volume from another one of the same name, such as a copy that is not complete.
//!
//! A marker inside the directory would be copied with it, so the identity is its creation time. The file
//! `volumes/.replication/identities/HANDLE` has that, and the creation time of its own directory, which shows that all of `volumes`
//! was copied. Without the file, any directory is accepted. All calls block.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use dhow_files::Access;
use parking_lot::{Condvar, Mutex};
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};

use super::removal::if_there;

/// Stands for the creation time of a directory that was found missing.
const LOST: u64 = u64::MAX;

/// The directories that a thread is checking or installing. One lock for all would let a slow volume delay the others.
static LOCKED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
static UNLOCKED: Condvar = Condvar::new();

struct Lock<'a>(&'a Path);

/// The state of a volume's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Identity {
    Own,
    Missing,
    /// It has taken the place of the volume's own directory.
    Other,
}

/// Returns the file that identifies a volume's directory.
pub(crate) fn file_of(dir: &Path) -> PathBuf {
    // The only directory that earlier releases do not report as an orphaned volume.
    dir.with_file_name(".replication/identities").join(dir.file_name().unwrap_or_default())
}

/// Checks a directory. Records its identity, or that it is missing, if none is known.
pub(crate) fn check(dir: &Path) -> io::Result<Identity> {
    let _lock = Lock::acquire(dir);
    let file = file_of(dir);
    let exists = dir.try_exists()?;
    let folder = file.parent().unwrap_or(dir);
    let now = if exists { birth_time_ns(dir).unwrap_or(0) } else { LOST };
    let numbers = std::fs::read_to_string(&file).ok().and_then(|text| decode(&text));
    let known = numbers.filter(|(_, own)| *own == birth_time_ns(folder).unwrap_or(0)).map(|(known, _)| known);
    if known.is_none() {
        let recorded = std::fs::create_dir_all(folder).and_then(|()| {
            let own = birth_time_ns(folder).unwrap_or(0);
            dhow_files::write(&file, format!("{now} {own} {}\n", now ^ own).as_bytes(), Access::Public)
        });
        // A Pod must start on a full disk, to free space.
        if let Err(error) = recorded {
            tracing::warn!(path = %file.display(), %error, "recording the identity of a volume failed");
        }
    }
    Ok(match known {
        _ if !exists => Identity::Missing,
        Some(known) if known != now => Identity::Other,
        _ => Identity::Own,
    })
}

/// Makes the directory that `rename` puts in place the volume's own. The checks of a waiting Pod are held up meanwhile:
/// one of them would record the directory as missing, and the next would refuse it.
pub(crate) fn install<T, E: From<io::Error>>(dir: &Path, rename: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    let _lock = Lock::acquire(dir);
    forget(dir)?;
    rename()
}

/// Makes the next directory of this name the volume's own, and drops the checksums and the record of damage of the present one.
pub(crate) fn forget(dir: &Path) -> io::Result<()> {
    dhow_volume::remove_records(dir)?;
    let file = file_of(dir);
    if_there(std::fs::remove_file(&file).and_then(|()| file.parent().map_or(Ok(()), dhow_files::sync_directory)))
}

impl<'a> Lock<'a> {
    fn acquire(dir: &'a Path) -> Self {
        UNLOCKED.wait_while(&mut LOCKED.lock(), |locked| !locked.insert(dir.to_owned()));
        Self(dir)
    }
}

impl Drop for Lock<'_> {
    fn drop(&mut self) {
        LOCKED.lock().remove(self.0);
        UNLOCKED.notify_all();
    }
}

/// The third number is a checksum. A damaged file counts as none.
fn decode(text: &str) -> Option<(u64, u64)> {
    let numbers: Vec<u64> = text.split_whitespace().map_while(|number| number.parse().ok()).collect();
    let [directory, own, sum] = numbers[..] else { return None };
    (directory ^ own == sum).then_some((directory, own))
}

/// Asks the kernel directly, because `Metadata::created` always fails with musl.
pub(crate) fn birth_time_ns(path: &Path) -> Option<u64> {
    let stat = statx(CWD, path, AtFlags::empty(), StatxFlags::BTIME).ok()?;
    let time = (stat.stx_mask & StatxFlags::BTIME.bits() != 0).then_some(stat.stx_btime)?;
    u64::try_from(time.tv_sec).ok()?.checked_mul(1_000_000_000)?.checked_add(time.tv_nsec.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn a_directory_that_is_restored_while_a_pod_waits_for_it_is_the_volume() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("pvc-1");
        assert_eq!(check(&dir).unwrap(), Identity::Missing);
        std::thread::scope(|scope| {
            install(&dir, || {
                scope.spawn(|| check(&dir).unwrap());
                // No event shows that the check is held up.
                std::thread::sleep(std::time::Duration::from_millis(100));
                fs::create_dir(&dir)
            })
            .unwrap();
        });
        assert_eq!(check(&dir).unwrap(), Identity::Own);
    }

    #[test]
    fn a_directory_that_appears_after_a_loss_is_not_the_volume_until_it_is_accepted() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("pvc-1");
        let away = root.path().join("away");
        assert_eq!(check(&dir).unwrap(), Identity::Missing);
        fs::create_dir(&dir).unwrap();
        assert_eq!(check(&dir).unwrap(), Identity::Other);
        forget(&dir).unwrap();
        assert_eq!(check(&dir).unwrap(), Identity::Own);

        // A disk that is mounted late brings the same directory back.
        fs::rename(&dir, &away).unwrap();
        assert_eq!(check(&dir).unwrap(), Identity::Missing);
        fs::rename(&away, &dir).unwrap();
        assert_eq!(check(&dir).unwrap(), Identity::Own);

        for (text, expected) in
            [("1 {own} {sum}", Identity::Other), ("1 2 3", Identity::Own), ("1 {own} 5", Identity::Own)]
        {
            let own = birth_time_ns(&root.path().join(".replication/identities")).unwrap_or(0);
            let text = text.replace("{own}", &own.to_string()).replace("{sum}", &(1 ^ own).to_string());
            fs::write(file_of(&dir), &text).unwrap();
            assert_eq!(check(&dir).unwrap(), expected, "{text}");
        }
    }
}
