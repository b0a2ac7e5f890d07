//! Prepares the replacement of a member whose data is damaged or missing: builds the hint and moves the old data aside.
//!
//! Nothing is repaired or deleted. The member's vote can no longer be trusted, so it must not continue under its old
//! identity. The other members have all of its data.

use crate::error::{Rebuild, ServerError};
use crate::membership::member::{self, Member};
use crate::pki;
use std::path::{Path, PathBuf};
use tracing::warn;

/// What makes a data directory a member's, in the order in which it is moved away: whatever is interrupted in between
/// is a loss to the next start too, and never passes for a cluster of its own.
const MEMBER_PARTS: [&str; 5] = ["store", "pki", member::MIRROR, "member.json", member::SUPERSEDED];

/// What the former parts are moved to, with the next free number.
const ASIDE: &str = "damaged";

impl Rebuild {
    pub(crate) fn new(name: &str, witness: bool, id: u64, members: &[Member]) -> Rebuild {
        let other = members.iter().find(|member| member.id != id && !member.witness);
        Rebuild { other: other.map(Member::url), ..Rebuild::unknown(Some(name.to_owned()), witness) }
    }
}

/// The error of a member whose cluster was replaced by the one at `url`.
pub(crate) fn superseded(dir: &Path, name: &str, witness: bool, url: &str) -> ServerError {
    let rebuild = Rebuild { other: Some(url.to_owned()), ..Rebuild::unknown(Some(name.to_owned()), witness) };
    let why = format!(
        "its cluster was replaced by the restored or recovered one at {url}; if that was a mistake, stop that control \
         node and delete `{}`",
        dir.join(member::SUPERSEDED).display()
    );
    ServerError::Lost { dir: dir.to_owned(), why, rebuild }
}

/// Moves what made the directory a member's out of the way, to where the answer says; `None` if there was nothing.
pub(crate) fn set_aside(dir: &Path) -> Result<Option<PathBuf>, ServerError> {
    pki::create_dir(dir)?;
    let store = dir.join("store");
    // Whoever runs on it goes on doing so.
    let lock = if store.exists() { Some(dhow_store::lock(&store)?) } else { None };
    let parts: Vec<&str> = MEMBER_PARTS.into_iter().filter(|part| dir.join(part).exists()).collect();
    if parts.is_empty() {
        return Ok(None);
    }
    let aside = move_aside(dir, ASIDE, &parts)?;
    drop(lock);
    warn!(to = %aside.display(), "moved the old data of this control node aside; delete it when it is no longer needed");
    Ok(Some(aside))
}

/// Moves those of `parts` that exist, in order, into a new subdirectory `PREFIX-N`.
pub(crate) fn move_aside(dir: &Path, prefix: &str, parts: &[&str]) -> Result<PathBuf, ServerError> {
    let free = (1..).map(|number: u32| dir.join(format!("{prefix}-{number}"))).find(|path| !path.exists());
    let aside = free.expect("a directory has fewer entries than there are numbers");
    let failed = |path: &Path, source| ServerError::Io { path: path.to_owned(), source };
    std::fs::create_dir(&aside).map_err(|source| failed(&aside, source))?;
    for part in parts.iter().filter(|part| dir.join(part).exists()) {
        let from = dir.join(part);
        let to = aside.join(part);
        std::fs::rename(&from, &to).map_err(|source| failed(&from, source))?;
    }
    Ok(aside)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_made_a_member_is_moved_and_the_rest_stays() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path();
        let at = |path: &str| dir.path().join(path);
        assert_eq!(set_aside(data).unwrap(), None);
        for round in 1..=2 {
            for part in ["store", "pki", "backups"] {
                std::fs::create_dir_all(at(part)).unwrap();
                std::fs::write(at(part).join("file"), part).unwrap();
            }
            std::fs::write(at("member.json"), "{").unwrap();
            let aside = at(&format!("damaged-{round}"));
            assert_eq!(set_aside(data).unwrap(), Some(aside.clone()));
            for part in ["store/file", "pki/file", "member.json"] {
                assert!(aside.join(part).exists() && !at(part).exists(), "{part}");
            }
            assert!(at("backups/file").exists());
        }
        std::fs::create_dir_all(at("store")).unwrap();
        let _held = dhow_files::Lock::take(&at("store")).unwrap();
        assert!(set_aside(data).unwrap_err().is_in_use());
    }

    #[test]
    fn the_hint_is_the_command() {
        let bind = "192.0.2.3:6443".parse().unwrap();
        let rebuild = Rebuild {
            name: Some("m3".to_owned()),
            witness: false,
            other: Some("https://192.0.2.1:6443".to_owned()),
            has_certificate: true,
            can_salvage: false,
        };
        let hint = rebuild.hint(Path::new("/d"), bind);
        let command = "`dhow server --data-dir /d --bind 192.0.2.3:6443 --join https://192.0.2.1:6443`;";
        assert!(hint.contains(command), "{hint}");
        let bare = Rebuild { witness: true, has_certificate: false, ..rebuild };
        let hint = bare.hint(Path::new("/d"), bind);
        let command = "--witness --join https://192.0.2.1:6443 --name m3 --token TOKEN` (`dhow member add m3` prints";
        assert!(hint.contains(command), "{hint}");
        // A name that was made up would be a new member's, beside the one that is lost.
        let hint = Rebuild::unknown(None, false).hint(Path::new("/d"), bind);
        let command = "--join https://IP:PORT --name NAME --token TOKEN` (`dhow member list` on that node shows which";
        assert!(hint.contains(command), "{hint}");
    }
}
