//! Uses the data directory of a stopped control node, without a quorum: backs it up, or makes it a cluster of its own.
//! Both salvage a damaged store.

use crate::backup::restore::unfinished;
use crate::backup::{BackupConfig, Backups, file, omitted, verify};
use crate::clock::now;
use crate::error::ServerError;
use crate::images::{self, IMAGES};
use crate::membership::member::{self, FOUNDER, MemberFile};
use crate::membership::rebuild;
use crate::pki::StoreKeys;
use dhow_registry::Registry;
use dhow_store::{Encryption, Gap, OpenError, Salvage, Stopped, Verified};
use dhow_types::Revision;
use std::fs::{self, File};
use std::io::{BufReader, Write};
use std::path::{Path, PathBuf};

const STORE: &str = "store";

/// The result of [`StoppedNode::recover`].
#[derive(Clone, Debug)]
pub struct Recovered {
    pub objects: usize,
    /// The revision of the old cluster up to which this member had all writes.
    pub revision: Revision,
    /// The new location of the old store.
    pub set_aside: PathBuf,
}

/// A control node's data directory. No control node can start on it while this exists.
pub struct StoppedNode {
    dir: PathBuf,
    key_file: Option<PathBuf>,
    /// Missing in a directory of the first release, or one that was restored and never started.
    member: Option<MemberFile>,
    store: Stopped,
    /// The backup that has taken the place of a damaged object database.
    base: Option<PathBuf>,
}

impl StoppedNode {
    /// Reads the directory. `key_file` names the keys if they are kept apart. Blocks.
    pub fn open(dir: &Path, key_file: Option<&Path>) -> Result<StoppedNode, ServerError> {
        let refuse = |why: &str| Err(ServerError::Place { dir: dir.to_owned(), why: why.to_owned() });
        if !dir.join(STORE).exists() && unfinished(dir).join(STORE).exists() && dir.join("pki").exists() {
            // A recovery was interrupted after it had moved the old store.
            install(dir)?;
        }
        if !dir.join(STORE).exists() {
            return refuse("has no store: specify the directory that `dhow server --data-dir` was given");
        }
        let member = MemberFile::load(dir)?;
        if member.as_ref().is_some_and(|member| member.witness) {
            return refuse("belongs to a witness, which stores no objects: use another control node, or a backup");
        }
        let mut config = dhow_store::Config::new(dir.join(STORE));
        config.member = member.as_ref().map_or(FOUNDER, |member| member.id);
        config.encryption = StoreKeys::existing(dir, key_file)?;
        let mut base = None;
        let read_backup = || {
            let (path, state) = newest_backup(dir, config.encryption.as_ref())?;
            base = Some(path);
            Some(state)
        };
        let store = match Stopped::read(&config, read_backup) {
            Err(OpenError::Damaged { path, what }) => {
                let advice = "use another control node, or restore a backup with `dhow restore`";
                return refuse(&format!("cannot be salvaged: `{}` is damaged: {what}; {advice}", path.display()));
            }
            store => store?,
        };
        let base = base.filter(|_| store.salvage().is_from_backup);
        if store.state().is_empty() {
            return refuse("has no objects, because it never caught up: use another control node, or a backup");
        }
        Ok(StoppedNode { dir: dir.to_owned(), key_file: key_file.map(Path::to_owned), member, store, base })
    }

    /// Warnings that name the damage in the store, and the writes that it has cost.
    pub fn damage(&self) -> Vec<String> {
        let Salvage { damage, intact, gaps, .. } = self.store.salvage();
        let mut lines: Vec<_> =
            damage.iter().map(|(path, what)| format!("`{}` is damaged: {what}", path.display())).collect();
        lines.extend(self.base.iter().map(|path| format!("applying the log to the backup `{}`", path.display())));
        lines.extend(gaps.iter().map(|Gap { first, last }| match last {
            Some(last) if last == first => format!("entry {first} of the log is lost, with at most one write"),
            Some(last) => format!("entries {first} to {last} of the log are lost: up to {} writes", last - first + 1),
            None => format!("the end of the log is lost, with any writes from entry {first} on"),
        }));
        if !gaps.is_empty() {
            lines.push(format!(
                "all writes up to revision {intact} are kept, and so are the intact later ones; repeat your last \
                 changes, including deletions and revocations"
            ));
        } else if !lines.is_empty() {
            lines.push("no write is lost".to_owned());
        }
        lines
    }

    /// Returns true if damage may have cost writes.
    pub fn has_gaps(&self) -> bool {
        !self.store.salvage().gaps.is_empty()
    }

    /// The control node's name.
    pub fn name(&self) -> Option<&str> {
        self.member.as_ref().map(|member| member.name.as_str())
    }

    /// The URL of the restored or recovered cluster that has replaced this one, if one has.
    pub fn superseded_by(&self) -> Option<String> {
        member::superseded_by(&self.dir)
    }

    /// The URLs of the other control nodes of its cluster.
    pub fn others(&self) -> Vec<String> {
        let own = self.member.as_ref().map(|member| member.id);
        member::all(self.store.state()).iter().filter(|other| Some(other.id) != own).map(member::Member::url).collect()
    }

    /// The images, as `NAME:TAG`, that the cluster has and this directory lacks.
    pub fn missing_images(&self) -> Vec<String> {
        let records: Vec<_> = self.store.state().list(IMAGES, None).map(|record| record.tree()).collect();
        images::missing_in(|file| self.dir.join("registry").join(file).exists(), &records)
    }

    /// Warnings that name the claims whose data its backup omits.
    pub fn omissions(&self) -> Vec<String> {
        omitted::in_state(self.store.state())
    }

    /// Writes a backup, and returns the images that it leaves out because they are damaged. Blocks.
    pub fn back_up(&self, mut out: &mut dyn Write, with_images: bool) -> std::io::Result<Vec<String>> {
        let archive = || Registry::open(self.dir.join("registry"))?.archive(&images::digests_of(self.store.state()));
        let archive = with_images.then(archive).transpose()?;
        file::write(&mut out, self.store.snapshot(), archive.as_ref(), file::Volumes::default())?;
        Ok(archive.iter().flat_map(|archive| &archive.broken).map(ToString::to_string).collect())
    }

    /// Makes this control node the only member of its cluster, from its next start on. Deletes nothing. Blocks.
    pub fn recover(self) -> Result<Recovered, ServerError> {
        let StoppedNode { dir, key_file, store, .. } = self;
        let backups = local_backups(&dir);
        let keys = StoreKeys::existing(&dir, key_file.as_deref())?;
        let backup = backups.write(store.snapshot(), now(), keys.clone()).map_err(failed(&backups.dir))?;
        let making = unfinished(&dir);
        if making.exists() {
            fs::remove_dir_all(&making).map_err(failed(&making))?;
        }
        let snapshot = BufReader::new(File::open(&backup).map_err(failed(&backup))?);
        let restored =
            Verified::read(snapshot, keys.clone()).and_then(|state| state.restore(&making.join(STORE), FOUNDER, keys));
        let restored = restored.map_err(|source| ServerError::Restore { backup, source })?;
        let set_aside = install(&dir)?;
        Ok(Recovered { objects: restored.objects, revision: store.salvage().intact, set_aside })
    }
}

fn local_backups(dir: &Path) -> Backups {
    Backups::new(dir.join("backups"), BackupConfig { every: None, kept: usize::MAX, ..BackupConfig::default() }, None)
}

/// Reads the newest backup in a data directory that is intact.
fn newest_backup(dir: &Path, keys: Option<&Encryption>) -> Option<(PathBuf, Verified)> {
    local_backups(dir).all().into_iter().rev().find_map(|path| {
        let mut file = BufReader::new(File::open(&path).ok()?);
        let (state, _) = verify::read(&mut file, keys.cloned(), None).ok()?;
        Some((path, state))
    })
}

/// Replaces the member's store with the recovered one. No control node starts on the directory until that is done.
fn install(dir: &Path) -> Result<PathBuf, ServerError> {
    let set_aside =
        rebuild::move_aside(dir, "before-recovery", &[STORE, member::MIRROR, "member.json", member::SUPERSEDED])?;
    let making = unfinished(dir);
    fs::rename(making.join(STORE), dir.join(STORE)).map_err(failed(&making))?;
    dhow_files::sync_directory(dir).map_err(failed(dir))?;
    fs::remove_dir(&making).map_err(failed(&making))?;
    Ok(set_aside)
}

fn failed(path: &Path) -> impl FnOnce(std::io::Error) -> ServerError {
    let path = path.to_owned();
    |source| ServerError::Io { path, source }
}
