//! Lets an embedding program take the starter's place: it drives the machine of `dhow_fleet::update::installer`.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dhow_files::Lock;
use dhow_fleet::Version;
use dhow_fleet::update::installer::{In, Installer, Journal, Out, Step};
use dhow_fleet::update::{Description, Status};
use dhow_image::release::{ReleaseKey, Variant};
use dhow_types::{Chain, Machine as _, Time};
use tokio::sync::watch;

use super::link::{Outbox, StarterLink};
use super::versions::Versions;
use super::{Updates, own_description, starter};
use crate::error::NodeError;

/// The steps that replace the firmware of a device, which can be your program alone or a whole system image.
///
/// They may block, and run one at a time while the Pods still run. A power cut can interrupt any of them, so each must
/// leave a device that starts. The node stores its progress between them.
pub trait FirmwareSteps: Send + Sync + 'static {
    /// Installs `version`, so that it runs after the next restart. The running version must stay available to
    /// [`revert`](Self::revert); older ones may be overwritten.
    ///
    /// The node has verified the signature of the file `artifact`, and deletes the file later.
    fn install(&self, version: &str, artifact: &Path) -> io::Result<()>;

    /// Makes `version` the one that runs after the next restart. It is the version that ran before the running one, or
    /// the running one itself after an unfinished update. The call may be repeated.
    fn revert(&self, version: &str) -> io::Result<()>;

    /// Keeps the running version, which has passed its trial. A bootloader that counts attempts must be told so here.
    fn commit(&self) -> io::Result<()> {
        Ok(())
    }
}

/// The firmware that a node is part of, for [`Builder::firmware`](crate::Builder::firmware).
///
/// When a rollout asks for another version, the node downloads its artifact, verifies the signature, calls
/// [`install`](FirmwareSteps::install), and returns [`Stopped::Restart`](crate::Stopped::Restart). The new version then
/// runs on trial. Unless it reaches the cluster and its Pods become ready again, the node calls
/// [`revert`](FirmwareSteps::revert) and asks for another restart.
#[must_use]
pub struct Firmware {
    name: String,
    version: String,
    keys: Vec<Vec<u8>>,
    steps: Arc<dyn FirmwareSteps>,
}

impl Firmware {
    /// Describes the running firmware.
    ///
    /// `name` is a DNS label such as `greenhouse`, and becomes the Node's label `dhow.dev/firmware`. `version` is the
    /// semantic version of the firmware that is running now, such as `env!("CARGO_PKG_VERSION")`. `key_pem` is the ECDSA
    /// P-256 public key that signs its releases.
    pub fn new(
        name: impl Into<String>,
        version: impl Into<String>,
        key_pem: impl Into<Vec<u8>>,
        steps: impl FirmwareSteps,
    ) -> Self {
        Self { name: name.into(), version: version.into(), keys: vec![key_pem.into()], steps: Arc::new(steps) }
    }

    /// Adds another key that may sign releases.
    pub fn spare_key(mut self, key_pem: impl Into<Vec<u8>>) -> Self {
        self.keys.push(key_pem.into());
        self
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Reads the journal, and deals with an update that the last run has left unfinished.
    pub(crate) async fn open(self, data_dir: &Path) -> Result<(Installation, StarterLink, Updates), NodeError> {
        let invalid = |what: &str, why: &str| NodeError::Setting(format!("the firmware's {what} is invalid: {why}"));
        let version = self.version.parse::<Version>().map_err(|error| invalid("version", &error.to_string()))?;
        let variant = Variant::Firmware(self.name.clone());
        let versions = Versions::of(data_dir, &variant);
        let locked = versions.clone();
        let lock = blocking(move || starter::lock(&locked)).await;
        let lock = lock.map_err(|source| NodeError::DataDir { path: data_dir.to_owned(), source })?;

        let running = Description { version, ..own_description() };
        let mut out = Vec::new();
        let installer = Installer::new(running, versions.load_journal(), &mut out);
        let mut installation = Installation {
            status: watch::Sender::new(installer.status()),
            installer,
            actions: out.into(),
            outbox: Arc::default(),
            began: Instant::now(),
            versions,
            steps: self.steps,
            lock: Arc::new(lock),
        };
        installation.act().await;
        let link = StarterLink::in_process(installation.status.subscribe(), installation.outbox.clone());

        // These come last, so that a version with such a mistake is taken back.
        let keys: Result<Vec<ReleaseKey>, _> = self.keys.iter().map(|pem| ReleaseKey::from_pem(pem)).collect();
        let error = match (dhow_api::validate::dns1123_label(&self.name).first(), keys) {
            (None, Ok(keys)) => return Ok((installation, link.clone(), Updates::On(link, variant, keys))),
            (Some(why), _) => invalid("name", why),
            (None, Err(why)) => invalid("key", why),
        };
        let is_taken_back = tokio::select! {
            is_taken_back = link.fail_trial(&error) => is_taken_back,
            never = installation.follow() => match never {},
        };
        if is_taken_back { Ok((installation, link, Updates::default())) } else { Err(error) }
    }
}

/// Feeds the [`Installer`] and executes its actions.
pub(crate) struct Installation {
    installer: Installer,
    actions: VecDeque<Out>,
    status: watch::Sender<Status>,
    outbox: Arc<Outbox>,
    began: Instant,
    versions: Versions,
    steps: Arc<dyn FirmwareSteps>,
    /// A step that outlasts its node keeps it.
    lock: Arc<Option<Lock>>,
}

impl Installation {
    /// Follows the node's updater. Dropping the future has the effect of a power cut.
    pub(crate) async fn follow(&mut self) -> Infallible {
        loop {
            let wait = self.installer.next_wake().map(|at| Duration::from_millis(at.ms_since(self.now())));
            let outbox = self.outbox.clone();
            tokio::select! {
                message = outbox.next() => self.handle(In::Message(message)),
                () = tokio::time::sleep(wait.unwrap_or(Duration::MAX)) => {
                    let mut out = Vec::new();
                    self.installer.wake(self.now(), &mut out);
                    self.actions.extend(out);
                }
            }
            self.act().await;
        }
    }

    fn now(&self) -> Time {
        Time::from_ms(i64::try_from(self.began.elapsed().as_millis()).unwrap_or(i64::MAX))
    }

    fn handle(&mut self, input: In) {
        let mut out = Vec::new();
        self.installer.handle(self.now(), input, &mut out);
        self.actions.extend(out);
    }

    async fn act(&mut self) {
        while let Some(action) = self.actions.pop_front() {
            match action {
                Out::Save(journal) => {
                    let saved = self.save(journal).await;
                    self.handle(In::Done(saved));
                }
                Out::TrySave(journal) => drop(self.save(journal).await),
                Out::Run(step) => {
                    let result = self.run(step).await;
                    self.handle(In::Done(result));
                }
                Out::Remove(version) => {
                    let versions = self.versions.clone();
                    let _done = dhow_tasks::spawn_blocking(move || versions.remove(&version)).await;
                }
                Out::Log(problem) => tracing::warn!(why = problem.message, "a firmware update failed"),
                Out::Send(status) => drop(self.status.send_replace(status)),
            }
        }
    }

    async fn save(&self, journal: Journal) -> Result<(), String> {
        let versions = self.versions.clone();
        let saved = blocking(move || versions.save_journal(&journal)).await;
        let saved = saved.inspect_err(|err| tracing::warn!(%err, "cannot write `updates/journal`"));
        saved.map_err(|err| format!("writing `updates/journal`: {err}"))
    }

    async fn run(&self, step: Step) -> Result<(), String> {
        match &step {
            Step::Install(version) => tracing::info!(%version, "installing firmware"),
            Step::Revert(version) => tracing::info!(%version, "reverting the firmware"),
            Step::Commit => tracing::info!("committing the firmware"),
        }
        let steps = self.steps.clone();
        let versions = self.versions.clone();
        let lock = self.lock.clone();
        let result = blocking(move || {
            let _lock = lock;
            match step {
                Step::Install(version) => steps.install(version.as_str(), &versions.binary(&version)),
                Step::Revert(version) => steps.revert(version.as_str()),
                Step::Commit => steps.commit(),
            }
        });
        result.await.map_err(|err| Chain(&err).to_string())
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    dhow_tasks::spawn_blocking(work).await.unwrap_or_else(|_| Err(io::Error::other("it panicked")))
}
