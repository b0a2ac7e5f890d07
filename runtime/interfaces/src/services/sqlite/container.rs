//! The resources that the connections of a container share, and the checks before they open a database.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use dhow_host::{Charge, FileAccount, Files, Grant, Grants, Guest, Notes, metered};
use dhow_volume::Damage;
use parking_lot::Mutex;

use super::database::Database;
use super::file::DATABASE;
use super::locate::Located;
use super::names::{Access, Name};
use super::place::{Found, Purpose};
use super::task::Connection;
use super::threads::Threads;
use super::wal::{Records, Slot};
use super::{Error, vfs};
use crate::stores::databases::DatabaseFile;
use crate::stores::{Stores, blocking};

/// The longest integrity check. A check that takes longer has no result.
const CHECK_MAX: Duration = Duration::from_secs(600);
/// Different warnings and checks of a container, each of which is made once. Later ones are left out.
const REMEMBERED_MAX: usize = 64;

pub(super) struct Container {
    pub(super) stores: Arc<Stores>,
    pub(super) files: Files,
    pub(super) account: Arc<FileAccount>,
    pub(super) threads: Arc<Threads>,
    pub(super) working_dir: Arc<str>,
    /// Whether its program has turned foreign keys on or off, or has been told that they are off.
    pub(super) knows_of_keys: AtomicBool,
    grants: Arc<Grants>,
    notes: Notes,
    remembered: Mutex<BTreeSet<String>>,
    /// Held during the verification of a log.
    verifying: Arc<tokio::sync::Mutex<()>>,
}

impl Container {
    pub(super) fn new(guest: &Guest) -> Self {
        Self {
            stores: Stores::of(guest),
            files: guest.directories(),
            account: guest.file_account.clone(),
            threads: Arc::new(Threads::new(&guest.services.dialer.net.identity().namespace)),
            working_dir: guest.environment.working_dir.clone().unwrap_or_else(|| "/".into()),
            knows_of_keys: AtomicBool::new(false),
            grants: guest.services.dialer.grants.clone(),
            notes: guest.services.notes.clone(),
            remembered: Mutex::default(),
            verifying: Arc::default(),
        }
    }

    fn is_first(&self, text: &str) -> bool {
        let mut remembered = self.remembered.lock();
        remembered.len() < REMEMBERED_MAX && remembered.insert(text.to_owned())
    }

    /// Writes a warning to the container's log, once.
    pub(super) fn warn(&self, text: String) {
        if self.is_first(&text) {
            (self.notes)(&format!("warning: {text}"));
        }
    }

    /// Writes a note to the container's log.
    pub(super) fn note(&self, text: &str) {
        (self.notes)(&format!("note: {text}"));
    }

    /// Finds a database, and recovers it from any crash. `charge` is an empty charge on the container's memory.
    pub(super) async fn find(self: Arc<Self>, name: Name, access: Access, charge: Charge) -> Result<Found, Error> {
        if !self.grants.allows(Grant::Database, name.text()) {
            return Err(Error::AccessDenied);
        } else if matches!(&name, Name::Path(path) if path.len() > vfs::PATH_BYTES_MAX / 2) {
            return Err(Error::Io(format!("a database's path may be at most {} bytes", vfs::PATH_BYTES_MAX / 2)));
        }
        loop {
            let this = self.clone();
            let name = name.clone();
            let locate = move || -> Result<_, Error> {
                vfs::initialize()?;
                let located = this.locate(&name, access)?;
                let (Located::Ready(Found { file, .. }) | Located::Unverified(file, _)) = &located;
                Ok((file.dir.volume.is_damaged(&*file.dir, file.name(DATABASE).as_ref()), located))
            };
            match blocking(locate).await? {
                (is_damaged, Located::Ready(found)) => {
                    if is_damaged && self.is_first(&found.file.path) {
                        tokio::spawn(metered(self.check_again(found.clone(), charge)));
                    }
                    return Ok(found);
                }
                (_, Located::Unverified(file, records)) => {
                    let turn = self.verifying.clone().lock_owned().await;
                    let verified = self.clone().verify(file, Arc::new(records), charge.another());
                    // It must outlive a request that times out, or a large database would never open.
                    let task = tokio::spawn(metered(async move { (verified.await, drop(turn)).0 }));
                    task.await.map_err(std::io::Error::other)??;
                }
            }
        }
    }

    /// Returns `None` if SQLite cannot tell, as for a schema that needs a program's own functions.
    async fn is_intact(self: Arc<Self>, found: Found, charge: Charge) -> Option<bool> {
        let check = move |database: &mut Database| Ok(database.check_integrity(Found { read_only: true, ..found }));
        Connection::new(self, charge, CHECK_MAX).ok()?.run(check).await.ok()?
    }

    /// Ends the report of a database that has been repaired or replaced.
    async fn check_again(self: Arc<Self>, found: Found, charge: Charge) {
        let file = found.file.clone();
        if self.is_intact(found, charge).await == Some(true) {
            blocking(move || file.dir.volume.report_intact(&*file.dir, file.name(DATABASE).as_ref())).await;
        }
    }

    /// Applies a log of 0.5, unless it is damaged or would ruin an intact database.
    async fn verify(self: Arc<Self>, file: DatabaseFile, records: Arc<Records>, charge: Charge) -> std::io::Result<()> {
        let at = file.clone();
        let pending = records.clone();
        let preview = move || pending.is_pending(&at)?.then(|| Found::new(at, Purpose::Preview(None))).transpose();
        let Some(before) = blocking(preview).await? else { return Ok(()) };
        let after = Found { purpose: Purpose::Preview(Some(records.clone())), ..before.clone() };
        let is_good = records.is_whole
            && (records.is_empty() || self.clone().is_intact(after, charge.another()).await != Some(false));
        let was_damaged = !is_good && self.is_intact(before, charge).await == Some(false);
        blocking(move || {
            let slot = Slot::of(&file)?;
            let _slot = slot.lock();
            if was_damaged && records.is_pending(&file)? {
                file.report(Damage::Database);
            }
            records.conclude(&file, is_good || (was_damaged && records.is_whole))
        })
        .await
    }
}
