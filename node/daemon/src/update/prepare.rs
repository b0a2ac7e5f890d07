//! Gets a release ready while the old version keeps running.

use std::env::consts::ARCH;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dhow_agent::eviction::{Signal, Thresholds};
use dhow_client::Client;
use dhow_engine::Engine;
use dhow_fleet::update::keys::{KeySet, Keys};
use dhow_fleet::update::{Binary, Description, Problem, Status};
use dhow_fleet::{Reason, Request, Version};
use dhow_image::Store;
use dhow_image::release::{self, Build, Fetched, ReleaseError, ReleaseKey, Variant};
use dhow_types::Chain;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::child::{Child, Event};
use super::versions::Versions;
use super::{DESCRIBE_ENV, STARTER_ENV};
use crate::accounting::host;
use crate::sandbox::Sandboxes;

/// The time in which a binary must describe itself, or a control node must show that it is reachable.
const RESPONSE_MAX: Duration = Duration::from_secs(30);

/// The keys that may sign a release.
pub(crate) struct Keyring {
    stored: Keys,
    pub(super) trusted: KeySet,
}

impl Keyring {
    /// Applies the stored changes to the keys of the flags. Blocks.
    pub(crate) fn open(versions: &Versions, given: &[ReleaseKey]) -> Self {
        let stored = versions.load_keys();
        let trusted = stored.as_ref().map(|stored| stored.trusted(key_set(given))).unwrap_or_default();
        Self { stored: stored.unwrap_or_default(), trusted }
    }

    /// Stores the keys that a release introduces, and then uses them. Blocks.
    fn rotate(this: &Mutex<Self>, versions: &Versions, fetched: &Fetched) -> io::Result<()> {
        let mut stored = this.lock().stored.clone();
        stored.rotate(key_set(&fetched.signers).into_keys(), key_set(&fetched.successors));
        if stored != this.lock().stored {
            versions.save_keys(&stored)?;
            let mut this = this.lock();
            *this = Self { trusted: stored.trusted(this.trusted.clone()), stored };
        }
        Ok(())
    }
}

fn key_set(keys: &[ReleaseKey]) -> KeySet {
    keys.iter().map(|key| (key.fingerprint.clone(), key.pem.clone())).collect()
}

pub(crate) struct Preparation {
    pub(crate) versions: Versions,
    pub(crate) variant: Variant,
    pub(crate) keys: Arc<Mutex<Keyring>>,
    pub(crate) thresholds: Thresholds,
    pub(crate) client: Client,
    pub(crate) store: Store,
    pub(crate) engine: Engine,
    pub(crate) sandboxes: Arc<Sandboxes>,
}

impl Preparation {
    /// May be dropped at any time. The next call continues.
    pub(super) async fn run(&self, request: Request, status: Status) -> Result<Binary, Problem> {
        let Request { version, attempt, .. } = request;
        if self.variant.firmware().is_some() {
            let is_on_device = status.record.previous.is_some_and(|previous| previous.version == version);
            let sha256 = if is_on_device { String::new() } else { self.download(&version).await? };
            // Firmware tells its level only when it runs.
            return Ok(Binary { version, sha256, data_level: 0, attempt });
        }
        let (program, sha256) = if version == status.installed {
            (PathBuf::from(format!("/proc/{}/exe", std::env::var(STARTER_ENV).unwrap_or_default())), String::new())
        } else {
            (self.versions.binary(&version), self.download(&version).await?)
        };
        let description = timeout(RESPONSE_MAX, describe(&program)).await;
        let description = description.map_err(|_| Problem::new(Reason::Hung, "the binary hangs when it starts"))??;
        description.check(&version, ARCH, &status)?;
        if let Err(message) = crate::code::compiled::prepare_for(&self.engine, &self.sandboxes.images(), &program).await
        {
            // A lost link says nothing about the release.
            let is_online = matches!(timeout(RESPONSE_MAX, self.client.get("/version")).await, Ok(Ok(_)));
            return Err(Problem { reason: if is_online { Reason::Code } else { Reason::Download }, message });
        }
        Ok(Binary { version, sha256, data_level: description.data_level, attempt })
    }

    /// Returns the checksum of the stored binary.
    async fn download(&self, version: &Version) -> Result<String, Problem> {
        let versions = self.versions.clone();
        let wanted = version.clone();
        let engine = self.engine.clone();
        let stored = on_disk(Box::new(move || {
            let stored = versions.verified(&wanted);
            if stored.is_none() {
                versions.remove(&wanted);
                // Until now, the previous version's code was kept for a fallback without a control node.
                engine.remove_other_code()?;
            }
            Ok(stored)
        }));
        if let Some(sha256) = stored.await? {
            return Ok(sha256);
        }
        let build =
            Build { version: version.to_string(), variant: self.variant.clone(), architecture: ARCH.to_owned() };
        self.check_room(self.room_for(&build).await?)?;
        let keys: Vec<ReleaseKey> =
            self.keys.lock().trusted.values().filter_map(|pem| ReleaseKey::from_pem(pem.as_bytes()).ok()).collect();
        let fetched = release::fetch(&self.store, &self.client, &keys, &build, &self.versions.binary(version)).await;
        let fetched = fetched.map_err(|err| problem_of(&err))?;
        let versions = self.versions.clone();
        let version = version.clone();
        let keys = self.keys.clone();
        let sha256 = fetched.sha256.clone();
        on_disk(Box::new(move || {
            versions.mark_verified(&version, &fetched.sha256)?;
            // Without the mark, a retry would need a signature by the keys that this retires.
            Keyring::rotate(&keys, &versions, &fetched).inspect_err(|_| versions.remove(&version)).map(|()| None)
        }))
        .await?;
        Ok(sha256)
    }

    /// Returns the bytes that a download takes. A binary and its archive take about 1.5 times the size of this one.
    async fn room_for(&self, build: &Build) -> Result<u64, Problem> {
        if build.variant.firmware().is_some() {
            return release::archive_bytes(&self.store, &self.client, build).await.map_err(|err| problem_of(&err));
        }
        Ok(std::fs::metadata("/proc/self/exe").map_or(0, |own| own.len() / 2 * 3))
    }

    /// A download must not get Pods evicted.
    fn check_room(&self, needed: u64) -> Result<(), Problem> {
        let disk = self.versions.root.ancestors().find_map(host::file_system);
        let room = disk.map_or(u64::MAX, |disk| self.thresholds.room(Signal::Disk, disk.bytes));
        if room >= needed {
            return Ok(());
        }
        let needed = needed.div_ceil(1 << 20);
        let room = room >> 20;
        let message = format!(
            "the disk is too full: an update needs {needed} MiB above the eviction threshold, and has {room} MiB"
        );
        Err(Problem { reason: Reason::Disk, message })
    }

    pub(super) async fn keep_only(&self, keep: Vec<Version>) {
        let versions = self.versions.clone();
        let _done = dhow_tasks::spawn_blocking(move || versions.keep_only(&keep)).await;
    }
}

async fn on_disk(work: Box<dyn FnOnce() -> io::Result<Option<String>> + Send>) -> Result<Option<String>, Problem> {
    let result = dhow_tasks::spawn_blocking(work).await.unwrap_or_else(|_| Err(io::ErrorKind::Interrupted.into()));
    result.map_err(|err| Problem { reason: Reason::Disk, message: format!("storing the release: {err}") })
}

fn problem_of(err: &ReleaseError) -> Problem {
    let reason = match err {
        _ if err.is_transient() => Reason::Download,
        ReleaseError::BadSignature { .. } => Reason::Signature,
        ReleaseError::Io { .. } => Reason::Disk,
        _ => Reason::Incompatible,
    };
    Problem { reason, message: Chain(err).to_string() }
}

/// Runs the binary with this agent's flags, which also shows that it accepts them.
async fn describe(program: &Path) -> Result<Description, Problem> {
    let mut child = Child::spawn(program, DESCRIBE_ENV, &super::Invocation::of_process()).map_err(|err| {
        let (reason, hint) = match err.kind() {
            // A process that was forked during the download still has the file open.
            io::ErrorKind::ExecutableFileBusy => (Reason::Download, ""),
            io::ErrorKind::PermissionDenied => (Reason::Incompatible, "; mount the data directory without `noexec`"),
            _ => (Reason::Incompatible, ""),
        };
        Problem { reason, message: format!("cannot run the binary: {err}{hint}") }
    })?;
    let line = match child.next().await {
        Event::Line(line) => line,
        Event::Exited(0) => child.channel.next().await.unwrap_or_default(),
        Event::Exited(code) => {
            let message = format!("the binary exited with code {code}: {}", child.log().trim());
            return Err(Problem { reason: Reason::Exited, message });
        }
    };
    serde_json::from_slice(&line).map_err(|_| Problem::new(Reason::Incompatible, "the binary does not describe itself"))
}
