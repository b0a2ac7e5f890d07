//! Moves a database of Dhow 0.5 from its hidden place to its path. All calls block.

use std::io;
use std::sync::Arc;

use dhow_volume::Flush;

use super::file::{DATABASE, JOURNAL, WAL, copy_within_quota};
use super::wal;
use crate::stores::databases::DatabaseFile;

/// The suffix of an empty file in a hidden place, which tells containers without the new mount that its database has left.
pub(super) const MOVED: &str = ".moved";
/// The suffix of a database while it is copied from another volume.
const ARRIVING: &str = ".arriving";

/// Moves a database that has no log. After a power cut it is whole in at least one place. Returns `false` if it is in use.
pub(super) fn relocate(from: &DatabaseFile, to: &DatabaseFile, is_in_same_mount: bool) -> io::Result<bool> {
    let Some(database) = wal::exclude(from)? else { return Ok(false) };
    if dhow_host::sqlite_locks::is_open_in_program(&database.0)? {
        return Ok(false);
    }
    for file in [from, to] {
        if wal::has_journal(file)? || file.has_content(WAL)? {
            return Ok(false);
        }
    }
    from.remove(JOURNAL)?;
    if !is_in_same_mount {
        from.create(MOVED, wal::overdraft(&from.dir))?;
        from.dir.sync()?;
    }
    let volume = &to.dir.volume;
    if is_in_same_mount || (to.dir.is_in_claim() && Arc::ptr_eq(&from.dir.volume, volume)) {
        from.rename(DATABASE, to, DATABASE)?;
        to.dir.sync()?;
    } else {
        let copy = || {
            let copy = to.create(ARRIVING, 0)?;
            copy_within_quota((from, &database.0), (to, &copy))?;
            volume.sync_local(&copy, Flush::All)
        };
        copy().inspect_err(|_| _ = to.remove(ARRIVING))?;
        to.rename(ARRIVING, to, DATABASE)?;
        to.dir.sync()?;
        tokio::runtime::Handle::current().block_on(volume.confirmed(volume.request_sync()))?;
        from.remove(DATABASE)?;
    }
    from.dir.sync().map(|()| true)
}
