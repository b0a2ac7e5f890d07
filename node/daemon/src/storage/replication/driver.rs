//! Runs one volume's [`Member`]: gives it the events of the node, and has its actions carried out.

mod actions;
mod comparisons;
mod lending;
mod repairs;
mod reports;
mod sender;
mod watchdog;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use dhow_agent::eviction::Signal;
use dhow_quic::{BiStream, Fabric, VolumeStream};
use dhow_replication::{Content, In, LinkId, Member, Out, Request, Seq, Stored, StreamId};
use dhow_tasks::{Stop, boxed};
use dhow_types::{Backoff, Machine as _, NodeName, Time};
use dhow_volume::{CopyError, Limits, Position, Scrub, Volume};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior};

use self::reports::Facts;
use super::disk::{Disk, Inspection, Paths, SharedDisk, Space};
use super::receiver::{Offer, Reply};
use super::state_file::{State, StateFile};
use super::status::{Status, Stopwatch};
use super::{Settings, View, blocking, lineages};
use crate::accounting::host;
use crate::storage::Storage;
use crate::volumes::gates::Gate;

/// The interval of reports and of looks at the data, and so of the steps of a scrub.
const TICK: Duration = Duration::from_secs(1);
/// The rest after a failure of the disk, before the node tries to use it again.
const FAULT_REST: Duration = Duration::from_secs(5);
/// The rest after a copy has failed. It grows, because each attempt makes the primary read the volume.
const COPY_REST: Backoff = Backoff::from_ms(5_000, 60_000);
/// The free space above the eviction threshold that a copy leaves once it is larger than its claim. It covers the logs
/// of several copies.
const SPARE_MARGIN_BYTES: u64 = 64 << 20;
/// The fault of a copy that has used up its [`Space`].
const NO_SPACE: &str = "the volume is larger than its claim, and the disk has no room for the rest";
/// The error that ends a life whose disk was replaced.
const REPLACED: std::io::ErrorKind = std::io::ErrorKind::StaleNetworkFileHandle;
/// The interval at which a current copy stores the time, for the message of a forced promotion.
const SYNCED_AT_EVERY_S: i64 = 600;
/// The time without a link after which a copy is reported as unreachable. It is longer than the rest between attempts.
const UNREACHABLE: Duration = Duration::from_secs(10);
/// The silence of the primary that a copy reports. A primary that runs has dropped the copy by then.
const PRIMARY_SILENCE: Duration = Duration::from_secs(4);
/// Acknowledgements that wait for the member. Then their links wait.
const INPUTS_QUEUED_MAX: usize = 64;

/// The parts of the node that the tasks of one volume share.
pub(super) struct Context {
    storage: Arc<Storage>,
    pub(super) fabric: Fabric,
    pub(super) handle: String,
    pub(super) limits: Limits,
    pub(super) status: Arc<Status>,
    settings: Settings,
    paths: Paths,
    disk: Arc<SharedDisk>,
    gate: Arc<watch::Sender<Gate>>,
    /// Identifies the kernel's page cache. A directory that was written to during another boot may have lost data.
    boot: String,
    facts: Mutex<Facts>,
    /// Times the writes of the state file.
    saving: Stopwatch,
}

impl Context {
    pub(super) fn new(storage: Arc<Storage>, fabric: Fabric, handle: String, settings: Settings, paths: Paths) -> Self {
        // Bounds the work of a catch-up. Each copy has a tighter limit of its own.
        let limits =
            Limits::new(u64::try_from(storage.allocatable_storage).ok().filter(|bytes| *bytes > 0).unwrap_or(u64::MAX));
        let node = storage.clone();
        let own = paths.clone();
        let disk = Mutex::new(Disk::new(paths.clone(), move || space(&node, &own)));
        let disk = Arc::new(SharedDisk { disk, writer: Mutex::default(), busy: Stopwatch::default() });
        let status = storage.replication.add(&settings.volume, &handle, &disk);
        let gate = storage.gates.get(&handle);
        let boot = host::boot_id();
        let (facts, saving) = Default::default();
        Self { storage, fabric, handle, limits, status, settings, paths, disk, gate, boot, facts, saving }
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Disk) -> Result<T, CopyError> + Send + 'static,
    ) -> Result<T, CopyError> {
        let disk = self.disk.clone();
        blocking(move || disk.with(work)).await
    }

    /// Kills the containers that use the volume. They start again as soon as this node can serve it.
    fn restart_containers(&self) {
        if self.gate.borrow().users > 0 {
            let mut pods = self.storage.sandboxes.live();
            pods.retain(|pod| pod.volumes.places.values().any(|place| place.root == self.paths.plain));
            pods.iter().flat_map(|pod| &pod.running).for_each(|(_, running)| running.container.kill());
        }
    }

    fn set_access(&self, access: Result<(), String>) {
        self.gate.send_if_modified(|gate| gate.access.replace(access) != gate.access);
    }
}

/// Measures the space for a copy, which must not cause evictions by outgrowing its claim. Blocks.
fn space(storage: &Storage, paths: &Paths) -> Space {
    let room = host::file_system(&paths.copy).map_or(0, |disk| storage.thresholds.room(Signal::Disk, disk.bytes));
    let claimed = storage.volume_sizes.read().get(&paths.plain).copied().unwrap_or(0);
    Space { claimed, spare: room.saturating_sub(SPARE_MARGIN_BYTES) }
}

/// Runs a volume until it is deleted or the node stops.
pub(super) async fn run(
    context: Context,
    mut views: watch::Receiver<View>,
    mut streams: mpsc::Receiver<VolumeStream>,
    stop: Stop,
) {
    let context = Arc::new(context);
    let watched = views.clone();
    let mut trust = Content::Whole;
    let mut monitor =
        boxed(async { tokio::join!(reports::run(&context, &watched), watchdog::run(&context, &watched)) });
    context.set_access(Err("the volume is starting on this node".to_owned()));
    while !stop.is_stopped() {
        let view = views.borrow_and_update().clone();
        let result = match view {
            View::Unknown | View::Live(_) => {
                let driver = Driver::start(context.clone(), trust);
                tokio::select! {
                    ended = async { driver.await?.run(&mut views, &mut streams, &stop, &mut trust).await } => ended,
                    _ = &mut monitor => return,
                }
            }
            View::Orphaned => {
                context.set_access(Err("the cluster does not know the volume".to_owned()));
                let offer = async {
                    offer_record(&context).await?;
                    std::future::pending().await
                };
                tokio::select! {
                    _ = stop.or(views.changed()) => Ok(()),
                    failed = offer => failed,
                }
            }
            View::Deleted { remove } => match stop.or(release(&context, remove)).await {
                None | Some(Ok(())) => return,
                Some(failed) => failed,
            },
        };
        if let Err(error) = result {
            context.set_access(Err(format!("the volume has failed on this node: {error}")));
            context.set_fault(Some(error.to_string()));
            stop.or(tokio::time::timeout(FAULT_REST, &mut monitor)).await;
        }
    }
}

/// Offers the record of a `local` volume to the cluster, which may come from a backup older than the volume's first move.
async fn offer_record(context: &Context) -> Result<(), CopyError> {
    let path = context.paths.state.clone();
    let (_, state) = blocking(move || StateFile::open(&path)).await?;
    if let Some(Stored { record, asked, .. }) = state.filter(|state| state.settings.is_local).map(|state| state.stored)
    {
        // A refusal is not final: a restore of the volumes can still assign this one to this node.
        let recall = Request::Recall { record: Some(Box::new(record)), asked };
        reports::deliver(context, Some(recall), None, &[404]).await;
    }
    Ok(())
}

async fn release(context: &Context, remove: bool) -> Result<(), CopyError> {
    context.set_access(Err("the volume is being deleted".to_owned()));
    drop(context.gate.subscribe().wait_for(|gate| gate.users == 0).await);
    context.on_disk(move |disk| disk.release(remove)).await?;
    tracing::info!(volume = context.settings.volume, remove, "released a deleted volume");
    context.storage.replication.list_copies_again();
    reports::send_removed(context).await;
    Ok(())
}

/// One life of a member, from the state on disk to a failure or the end.
struct Driver {
    context: Arc<Context>,
    member: Member,
    began: Instant,
    file: StateFile,
    state: Option<State>,
    synced_at: Option<i64>,
    leading: Option<Leading>,
    /// The number of streams so far, and the last one until the member has decided on it.
    offered: (u64, Option<BiStream>),
    receiving: Option<Receiving>,
    lending: Option<AbortHandle>,
    /// The epoch, and the last sign of life from its primary.
    heard: (u64, Instant),
    /// True until the first `Lead`, if the data was whole when this life began.
    was_whole: bool,
    /// Streams are refused until then, after a failure of the disk.
    rests_until: Option<Instant>,
    rest: Backoff,
    is_inspecting: bool,
    inputs: (mpsc::Sender<In>, mpsc::Receiver<In>),
    offers: (mpsc::Sender<Offer>, mpsc::Receiver<Offer>),
    tasks: JoinSet<Event>,
}

/// The volume while this node is its primary.
struct Leading {
    volume: Arc<Volume>,
    run: u64,
    /// The position at which the run began, if the directory was left there by an earlier run on this node.
    resumed_at: Option<Position>,
    was_killed: bool,
    /// The other members without a link, and since when.
    unlinked: BTreeMap<NodeName, Instant>,
    wanted: watch::Receiver<Option<Seq>>,
    failure: watch::Receiver<Option<String>>,
    /// The last [`In::Busy`] or [`In::Idle`].
    usage: Option<In>,
    links: BTreeMap<LinkId, (AbortHandle, Arc<Notify>)>,
}

struct Receiving {
    /// True until the stream has displaced the data.
    is_beside: bool,
    id: StreamId,
    task: AbortHandle,
    replies: watch::Sender<Reply>,
}

enum Event {
    /// Nothing but the time or the number of Pods has changed.
    Wake,
    Tick,
    Input(In),
    Stream(VolumeStream),
    Inspected(Result<Inspection, CopyError>),
    Lent {
        stream: BiStream,
        from: NodeName,
        epoch: u64,
    },
    CopyFailed(StreamId, CopyError),
    /// The primary's directory does not match a copy.
    Differs {
        run: u64,
        error: CopyError,
    },
    DirectoryFailed(String),
    Offer(Offer),
}

impl Driver {
    /// `trust` is the best that the data can be, given how the previous life has ended.
    async fn start(context: Arc<Context>, trust: Content) -> Result<Self, CopyError> {
        let path = context.paths.state.clone();
        let boot = context.boot.clone();
        let examine = move |disk: &mut Disk| {
            let (file, state) = StateFile::open(&path)?;
            Ok((disk.examine(state.as_ref(), &boot)?, file, state))
        };
        let (found, file, state) = context.on_disk(examine).await?;
        let stored = state.as_ref().map(|state| state.stored.clone());
        let member = Member::new(context.storage.node.clone(), stored, found.min(trust));
        Ok(Self {
            was_whole: member.content() == Content::Whole,
            member,
            context,
            began: Instant::now(),
            file,
            synced_at: state.as_ref().and_then(|state| state.synced_at),
            state,
            leading: None,
            offered: (0, None),
            receiving: None,
            lending: None,
            heard: (0, Instant::now()),
            rests_until: None,
            rest: COPY_REST,
            is_inspecting: false,
            #[expect(clippy::disallowed_methods, reason = "one for each volume")]
            inputs: mpsc::channel(INPUTS_QUEUED_MAX),
            #[expect(clippy::disallowed_methods, reason = "one for each volume")]
            offers: mpsc::channel(1),
            tasks: JoinSet::new(),
        })
    }

    async fn run(
        mut self,
        views: &mut watch::Receiver<View>,
        streams: &mut mpsc::Receiver<VolumeStream>,
        stop: &Stop,
        trust: &mut Content,
    ) -> Result<(), CopyError> {
        let served = self.serve(views, streams, stop).await;
        *trust = match &served {
            Err(CopyError::Damaged(_)) => Content::Damaged,
            // What the member knew was about another disk.
            Err(CopyError::Io(error)) if error.kind() == REPLACED => Content::Suspect,
            // A degradation may not have been stored.
            _ => self.member.content(),
        };
        let ended = self.shut_down(served.is_ok()).await;
        served.and(ended)
    }

    async fn serve(
        &mut self,
        views: &mut watch::Receiver<View>,
        streams: &mut mpsc::Receiver<VolumeStream>,
        stop: &Stop,
    ) -> Result<(), CopyError> {
        let mut gate = self.context.gate.subscribe();
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The newest record first, so that a primary that was replaced does not start to lead.
        let mut event = event_of(&views.borrow_and_update());
        while let Some(current) = event {
            self.apply(current).await?;
            let wake = self.member.next_wake().map(|at| self.began + Duration::from_millis(at.as_ms().unsigned_abs()));
            event = tokio::select! {
                () = stop.stopped() => None,
                Some(input) = self.inputs.1.recv() => Some(Event::Input(input)),
                Some(offer) = self.offers.1.recv() => Some(Event::Offer(offer)),
                event = guest_event(self.leading.as_mut()) => Some(event),
                Ok(()) = views.changed() => event_of(&views.borrow_and_update()),
                Some(stream) = streams.recv() => Some(Event::Stream(stream)),
                Some(done) = self.tasks.join_next() => match done {
                    Err(error) if error.is_panic() => return Err(std::io::Error::other(error).into()),
                    done => Some(done.unwrap_or(Event::Wake)),
                },
                _ = gate.changed() => Some(Event::Wake),
                _ = ticks.tick() => Some(Event::Tick),
                () = tokio::time::sleep_until(wake.unwrap_or(self.began)), if wake.is_some() => Some(Event::Wake),
            };
        }
        Ok(())
    }

    async fn apply(&mut self, event: Event) -> Result<(), CopyError> {
        let input = match event {
            Event::Wake => None,
            Event::Input(input) => Some(input),
            Event::Tick => return self.tick().await,
            Event::Stream(VolumeStream { epoch: lineages::QUESTION, stream, .. }) => {
                self.answer_question(stream);
                None
            }
            Event::Stream(VolumeStream { epoch: repairs::QUESTION, peer, stream, .. }) => {
                self.give_pages(&peer, stream);
                None
            }
            Event::Stream(_) if self.rests_until.is_some_and(|until| Instant::now() < until) => None,
            Event::Stream(VolumeStream { peer, epoch, stream, .. }) => {
                let stream = self.number(stream);
                let from = peer;
                Some(match epoch & lending::ASKING {
                    0 => In::Hello { stream, from, epoch },
                    _ => In::Asked { stream, from, epoch: epoch - lending::ASKING },
                })
            }
            Event::Lent { stream, from, epoch } => Some(In::Lent { stream: self.number(stream), from, epoch }),
            Event::Differs { run, error } => self.differs(run, &error).await?,
            Event::Inspected(Ok(Inspection::Replaced)) => {
                return Err(std::io::Error::new(REPLACED, "its disk was mounted, unmounted or replaced").into());
            }
            Event::Inspected(found) => self.inspected(found),
            Event::CopyFailed(stream, error) if self.lacks_room_beside(stream, &error) => {
                // Only data that is set aside is listed, so that an administrator can remove it.
                self.step(Some(In::Degraded(Content::Missing))).await?;
                self.set_aside().await?;
                None
            }
            Event::CopyFailed(stream, error) => self.copy_failed(&error).or(Some(In::StreamClosed(stream))),
            Event::DirectoryFailed(why) => {
                self.context.set_fault(Some(why));
                Some(In::Degraded(Content::Suspect))
            }
            Event::Offer(offer) => self.judge(offer).await?,
        };
        let is_durable = matches!(input, Some(In::Durable { .. }));
        if is_durable && self.receiving.as_mut().is_some_and(|one| std::mem::take(&mut one.is_beside)) {
            self.context.storage.replication.list_copies_again();
        }
        // A restored directory precedes the record that promotes it. Unnoticed, the node would leave those in sync.
        let is_forced = matches!(&input, Some(In::Record(record) | In::Answer { record, .. }) if record.forced);
        if is_forced && self.member.content() == Content::Missing && self.context.paths.plain.exists() {
            self.step(Some(In::Created)).await?;
        }
        self.step(input).await
    }

    fn lacks_room_beside(&self, stream: StreamId, error: &CopyError) -> bool {
        let is_full = |kind| matches!(kind, std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded);
        self.receiving.as_ref().is_some_and(|one| one.id == stream && one.is_beside)
            && self.context.paths.plain.exists()
            && matches!(error, CopyError::Io(error) if is_full(error.kind()))
    }

    /// Keeps a stream until the member has decided on it.
    fn number(&mut self, stream: BiStream) -> StreamId {
        self.offered = (self.offered.0 + 1, Some(stream));
        StreamId(self.offered.0)
    }

    /// Gives the member one input, and carries out its actions.
    async fn step(&mut self, input: Option<In>) -> Result<(), CopyError> {
        let now = Time::from_ms(i64::try_from(self.began.elapsed().as_millis()).unwrap_or(i64::MAX));
        let mut actions = Vec::new();
        // Under the gate's lock, so that no Pod mounts the volume unseen while the member decides to hand it over.
        self.context.gate.send_if_modified(|gate| {
            if let Some(Leading { volume, usage, links, .. }) = &mut self.leading {
                // A `local` volume numbers no changes without a link, so its copy would seem to have the last one.
                for (link, _) in links.extract_if(.., |_, (task, _)| task.is_finished()) {
                    self.member.handle(now, In::LinkClosed(link), &mut actions);
                }
                let current = if gate.users > 0 { In::Busy } else { In::Idle(volume.last()) };
                if usage.replace(current.clone()).as_ref() != Some(&current) {
                    self.member.handle(now, current, &mut actions);
                }
            }
            match input {
                Some(input) => self.member.handle(now, input, &mut actions),
                None => self.member.wake(now, &mut actions),
            }
            if gate.access == Some(Ok(())) && !self.member.may_mount() {
                gate.access = Some(Err(String::new()));
            }
            false
        });
        // The actions before the resignation may wait for the disk.
        if let Some(leading) = self.leading.as_ref().filter(|_| actions.contains(&Out::Resign)) {
            self.set_fenced(&leading.volume, true);
        }
        if let Some(fault) = self.member.fault() {
            self.context.set_fault(Some(fault.to_owned()));
        }
        for action in actions {
            self.perform(action).await?;
        }
        self.publish();
        Ok(())
    }

    /// Shows the member's state to the volume, to Pods that wait and to metrics.
    fn publish(&self) {
        let Context { storage, status, .. } = &*self.context;
        let record = self.member.record();
        status.is_primary.store(self.leading.is_some(), Relaxed);
        status.is_in_sync.store(record.is_some_and(|record| record.in_sync.contains(&storage.node)), Relaxed);
        status.epoch.store(record.map_or(0, |record| record.epoch), Relaxed);
        if let Some((Leading { volume, .. }, record)) = self.leading.as_ref().zip(record) {
            volume.set_allows_new_formats(record.new_formats);
            volume.set_has_copies(record.in_sync.len() > 1);
        }
        self.context.set_access(match record.map(|record| (record.leader(), &record.successor)) {
            _ if self.member.may_mount() => Ok(()),
            None => Err("the control plane has not confirmed the volume's record".to_owned()),
            Some((None, _)) => {
                Err("the volume has no primary with current data; see its claim's conditions".to_owned())
            }
            Some((Some(node), _)) if *node != storage.node => Err(format!("the volume is still on node `{node}`")),
            Some((_, Some(node))) => Err(format!("the volume is moving to node `{node}`")),
            Some(_) => Err("waiting for the volume's other copies, or for the control plane".to_owned()),
        });
    }

    async fn tick(&mut self) -> Result<(), CopyError> {
        self.await_comparisons().await?;
        if self.leading.is_some() && self.member.fault().is_none() {
            self.context.forget_fault_later();
        }
        let content = self.member.content();
        let node = &self.context.storage.node;
        let Some(record) = self.member.record().filter(|record| record.members.contains(node)) else { return Ok(()) };
        let status = &self.context.status;
        status.blocked.lock().retain(|copy, _| self.leading.is_some() && record.members.contains(copy));
        let unreachable = self.leading.as_mut().map(|Leading { unlinked, .. }| {
            let copies = record.members.iter().filter(|copy| *copy != node && !status.reaches(copy));
            *unlinked = copies.map(|it| (it.clone(), unlinked.get(it).copied().unwrap_or_else(Instant::now))).collect();
            unlinked.iter().filter(|(_, since)| since.elapsed() >= UNREACHABLE).map(|(it, _)| it.clone()).collect()
        });
        let follows = record.in_sync.contains(node) && record.leader().is_some_and(|leader| leader != node);
        if !follows || self.heard.0 != record.epoch || self.lending.as_ref().is_some_and(|task| !task.is_finished()) {
            self.heard = (record.epoch, Instant::now());
        }
        {
            let mut facts = self.context.facts.lock();
            facts.primary_silent_in = (self.heard.1.elapsed() >= PRIMARY_SILENCE).then_some(record.epoch);
            (facts.silent, facts.unreachable) = (self.member.silent(), unreachable.unwrap_or_default());
            facts.synced_at = self.synced_at.filter(|_| !record.in_sync.contains(node));
        }
        if !std::mem::replace(&mut self.is_inspecting, true) {
            let context = self.context.clone();
            let scrub = content == Content::Whole && !status.is_scrubbed.load(Relaxed);
            self.tasks
                .spawn(boxed(async move { Event::Inspected(context.on_disk(move |disk| disk.inspect(scrub)).await) }));
        }
        if self.leading.as_ref().is_some_and(|leading| leading.volume.check().is_ok()) {
            self.note_current();
        }
        let stored_at = self.state.as_ref().and_then(|state| state.synced_at).unwrap_or(0);
        if self.synced_at.is_some_and(|at| at - stored_at >= SYNCED_AT_EVERY_S) {
            self.save(|_| {}).await?;
        }
        Ok(())
    }

    fn note_current(&mut self) {
        self.synced_at = Some(dhow_tasks::now().as_ms() / 1000);
    }

    fn inspected(&mut self, found: Result<Inspection, CopyError>) -> Option<In> {
        self.is_inspecting = false;
        match (found, self.member.content()) {
            // The directory may have been set aside since the inspection.
            (Ok(Inspection::Directory), Content::Missing) if self.context.paths.plain.exists() => Some(In::Created),
            (Ok(Inspection::Missing), content) if content != Content::Missing && self.is_missing() => {
                self.context.set_fault(Some("its data has disappeared from the disk".to_owned()));
                Some(In::Degraded(Content::Missing))
            }
            (Ok(Inspection::Copy(Scrub::Done)), _) => {
                self.context.status.is_scrubbed.store(true, Relaxed);
                None
            }
            (Ok(_), _) => None,
            (Err(error), _) => self.copy_failed(&error),
        }
    }

    /// Confirms an inspection, which may have preceded the creation of the data.
    fn is_missing(&self) -> bool {
        let Paths { plain, copy, .. } = &self.context.paths;
        [plain, copy, plain].iter().all(|path| !path.exists())
    }

    fn copy_failed(&mut self, error: &CopyError) -> Option<In> {
        self.context.set_fault(Some(match error {
            CopyError::TooLarge { unit: "bytes", .. } => NO_SPACE.to_owned(),
            _ => error.to_string(),
        }));
        if !matches!(error, CopyError::Damaged(_)) {
            self.rests_until = Some(Instant::now() + self.rest.next_delay());
        }
        match error {
            CopyError::Damaged(_) => Some(In::Degraded(Content::Damaged)),
            CopyError::Io(_) => Some(In::Degraded(Content::Suspect)),
            _ => None,
        }
    }
}

/// Returns `None` if the member must end.
fn event_of(view: &View) -> Option<Event> {
    match view {
        View::Unknown => Some(Event::Wake),
        View::Live(record) => Some(Event::Input(In::Record((**record).clone()))),
        View::Deleted { .. } | View::Orphaned => None,
    }
}

/// Waits until a guest syncs, or the primary's disk fails.
async fn guest_event(leading: Option<&mut Leading>) -> Event {
    let Some(Leading { wanted, failure, .. }) = leading else { return std::future::pending().await };
    tokio::select! {
        _ = wanted.changed() => wanted.borrow_and_update().map_or(Event::Wake, |seq| Event::Input(In::Sync(seq))),
        _ = failure.changed() => failure.borrow_and_update().clone().map_or(Event::Wake, Event::DirectoryFailed),
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        *self.context.disk.writer.lock() = None;
        self.leading.iter().for_each(|leading| self.set_fenced(&leading.volume, true));
    }
}
