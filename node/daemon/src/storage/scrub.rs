//! Reads everything that the node stores once in a period, and compares it with its checksums.
//!
//! The scrub only finds damage. Volumes and copies record and repair their own, `housekeeping::repair` pulls images
//! again, and the control plane learns of damaged snapshots from the Node.

mod items;
mod pace;
mod progress;
#[cfg(feature = "snapshots")]
mod snapshots;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use dhow_agent::EventKind;
use dhow_api::Tree;
use dhow_files::Access;
use dhow_tasks::{Stop, now};
use dhow_types::Backoff;
use tokio::sync::watch;

use crate::events::record_node_event;
use crate::storage::Storage;
use items::{Item, Outcome, Stores};
use pace::Pacer;
use progress::Progress;

const DUTY: &str = "scrubbing";
const PERIOD_DEFAULT: Duration = Duration::from_secs(24 * 3600);
const PERIOD_MIN: Duration = Duration::from_secs(1);
/// No pass runs until the agent has run this long, which spares starting Pods and an agent that keeps restarting.
const START_DELAY: Duration = Duration::from_secs(300);
/// The interval of checks for a due pass, and for data that cannot wait for one.
const TICK: Duration = Duration::from_secs(20);
/// The least time between two writes of the position in a pass.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// The scrub's settings and the parts that it reads.
pub(crate) struct Scrub {
    pub(crate) storage: Arc<Storage>,
    pub(crate) images: dhow_image::Store,
    pub(crate) period: Option<Duration>,
    /// The Node's annotations, once a control node has sent them.
    #[cfg_attr(not(feature = "snapshots"), expect(dead_code))]
    pub(crate) annotations: watch::Receiver<Option<Tree>>,
}

impl Scrub {
    /// Scrubs on a thread of its own, and reports the findings, until told to stop.
    pub(crate) async fn run(self, stop: Stop) {
        #[expect(clippy::disallowed_methods, reason = "nothing is sent on it")]
        let (running, stopped) = mpsc::sync_channel(0);
        let (warning, mut warnings) = watch::channel(String::new());
        let damaged_snapshots = watch::Sender::new(None);
        #[cfg(feature = "snapshots")]
        let report = snapshots::report(&self.storage, self.annotations, damaged_snapshots.subscribe());
        #[cfg(not(feature = "snapshots"))]
        let report = std::future::pending::<()>();
        let stores = Arc::new(Stores { storage: self.storage.clone(), images: self.images });
        let period = self.period.unwrap_or(PERIOD_DEFAULT).max(PERIOD_MIN);
        let scrub = move || Scrubber::new(stores, period, Channels { stopped, warning, damaged_snapshots }).run();
        if let Err(error) = std::thread::Builder::new().name("scrub".to_owned()).spawn(scrub) {
            let why = format!("starting the scrub failed, so damage on the disk goes unnoticed: {error}");
            return self.storage.duties.raise(DUTY, why);
        }
        let warn = async {
            while warnings.changed().await.is_ok() {
                let message = warnings.borrow_and_update().clone();
                let Storage { client, node, .. } = &*self.storage;
                record_node_event(client, node, EventKind::Warning, "CodeDamaged", &message).await;
            }
        };
        stop.or(async { tokio::join!(report, warn) }).await;
        drop(running);
        // The thread closes the channel when it ends. It must not write after another agent has taken the directory.
        while warnings.changed().await.is_ok() {}
    }
}

/// The thread's ends of its channels.
struct Channels {
    /// Closes at the stop.
    stopped: Receiver<Infallible>,
    warning: watch::Sender<String>,
    /// `None` until the saved ones are read.
    damaged_snapshots: watch::Sender<Option<BTreeMap<String, String>>>,
}

struct Scrubber {
    stores: Arc<Stores>,
    period: Duration,
    channels: Channels,
    pacer: Pacer,
    progress: Progress,
    started: Instant,
    /// The time up to which `progress` has counted the running time.
    counted: Instant,
    saved: Instant,
    next_tick: Instant,
    /// The item of the pass that is being read.
    reading: Option<Item>,
    /// The next attempt for each volume whose checksums could not be stored, as on a full disk.
    retries: BTreeMap<Item, (Instant, Backoff)>,
}

impl Scrubber {
    fn new(stores: Arc<Stores>, period: Duration, channels: Channels) -> Self {
        let progress = Progress::decode(&std::fs::read(stores.storage.layout.scrub()).unwrap_or_default());
        channels.damaged_snapshots.send_replace(Some(progress.damaged_snapshots.clone()));
        let started = Instant::now();
        Self {
            stores,
            period,
            channels,
            pacer: Pacer::new(),
            progress,
            started,
            counted: started,
            saved: started,
            next_tick: started + TICK.min(period),
            reading: None,
            retries: BTreeMap::new(),
        }
    }

    fn run(mut self) {
        let Err(_stopped) = self.scrub();
        if self.has_settled() {
            self.save();
        }
    }

    /// Fails only at the stop, as do the other methods.
    fn scrub(&mut self) -> io::Result<Infallible> {
        // The store keeps its damage only in memory.
        for digest in self.progress.damaged_images.clone() {
            self.verify(&Item::Image(digest), Self::rest)?;
        }
        loop {
            self.sleep(self.next_tick.saturating_duration_since(Instant::now()))?;
            self.tick()?;
            if self.has_settled() && self.progress.is_due(now(), self.period) {
                self.pass()?;
            }
        }
    }

    fn has_settled(&self) -> bool {
        self.started.elapsed() >= START_DELAY.min(self.period)
    }

    /// Runs a pass, or the rest of one that a restart has interrupted.
    fn pass(&mut self) -> io::Result<()> {
        self.count();
        let first = self.progress.begin(now());
        let items = self.stores.list();
        self.progress.damaged_images.retain(|digest| items.contains(&Item::Image(digest.clone())));
        for item in items.into_iter().filter(|item| first.as_ref().is_none_or(|first| item >= first)) {
            self.count();
            self.pacer.hurry(self.progress.reach(&item));
            if self.saved.elapsed() >= SAVE_INTERVAL {
                self.save();
            }
            self.reading = Some(item.clone());
            self.verify(&item, Self::rest_and_tick)?;
        }
        self.reading = None;
        self.pacer.hurry(Duration::ZERO);
        self.progress.end();
        self.save();
        tracing::debug!("completed a scrub");
        Ok(())
    }

    /// Does what cannot wait for the end of a pass.
    fn tick(&mut self) -> io::Result<()> {
        self.count();
        // At doubling intervals, so that a power cut loses at most half of the running time, and few writes follow.
        if self.has_settled() && self.saved.elapsed() >= self.saved - self.started {
            self.save();
        }
        let mut urgent = self.stores.urgent(&self.progress.damaged_snapshots);
        self.retries.retain(|item, _| urgent.contains(item));
        urgent.retain(|item| self.retries.get(item).is_none_or(|(at, _)| *at <= Instant::now()));
        urgent.retain(|item| self.reading.as_ref() != Some(item));
        for item in urgent {
            self.verify(&item, Self::rest)?;
            let first = (Instant::now(), Backoff::new(TICK.min(self.period), self.period));
            let (at, backoff) = self.retries.entry(item).or_insert(first);
            *at = Instant::now() + backoff.next_delay();
        }
        self.next_tick = Instant::now() + TICK.min(self.period);
        Ok(())
    }

    fn verify(&mut self, item: &Item, pace: fn(&mut Self) -> io::Result<()>) -> io::Result<()> {
        let outcome = self.stores.clone().verify(item, &mut |_| pace(self));
        // A check that the stop has ended has no outcome.
        self.sleep(Duration::ZERO)?;
        let is_news = match outcome {
            Ok(Outcome::Done) => false,
            Ok(Outcome::Image { digest, is_damaged: true }) => self.progress.damaged_images.insert(digest),
            Ok(Outcome::Image { digest, is_damaged: false }) => self.progress.damaged_images.remove(&digest),
            Ok(Outcome::Snapshot { name, damage }) => {
                if damage.is_some() && !self.progress.damaged_snapshots.contains_key(&name) {
                    tracing::warn!(name, damage, "a snapshot is damaged");
                }
                self.progress.set_snapshot(name, damage)
            }
            Ok(Outcome::CodeInUse(message)) => {
                self.channels.warning.send_replace(message);
                false
            }
            Err(error) => {
                self.stores.storage.duties.note_failure(DUTY, format_args!("{item:?}: {error}"));
                false
            }
        };
        if is_news {
            self.channels.damaged_snapshots.send_replace(Some(self.progress.damaged_snapshots.clone()));
            self.save();
        }
        self.rest()
    }

    fn rest_and_tick(&mut self) -> io::Result<()> {
        self.rest()?;
        if Instant::now() >= self.next_tick { self.tick() } else { Ok(()) }
    }

    fn rest(&mut self) -> io::Result<()> {
        self.pacer.rest().map_or(Ok(()), |rest| self.sleep(rest))
    }

    fn sleep(&mut self, time: Duration) -> io::Result<()> {
        let began = Instant::now();
        match self.channels.stopped.recv_timeout(time) {
            Err(RecvTimeoutError::Timeout) => {
                self.pacer.slept(began.elapsed());
                Ok(())
            }
            Err(RecvTimeoutError::Disconnected) => Err(io::Error::other("the node is stopping")),
        }
    }

    fn count(&mut self) {
        let earlier = std::mem::replace(&mut self.counted, Instant::now());
        self.progress.add_running_time(self.counted - earlier);
    }

    /// A failure, as on a full disk, only makes the next start repeat some work.
    fn save(&mut self) {
        self.count();
        self.saved = Instant::now();
        if let Err(error) =
            dhow_files::write(&self.stores.storage.layout.scrub(), &self.progress.encode(), Access::Private)
        {
            tracing::debug!(%error, "saving the scrub's progress failed");
        }
    }
}
