//! Runs the controllers on the leader. They receive every change of the state. Each write that they plan takes the same
//! path as a client's request, and its result is fed back to them.

use crate::access::{Access, accounts};
use crate::acme::{self, Authority};
use crate::admission::{Admission, webhooks};
use crate::aggregation::{self, Aggregation};
use crate::clock::now;
use crate::metrics::{Metrics, autoscaling};
use crate::pki::certs::{self, Certs};
use crate::store::{CompletedWrite, Store};
use crate::streams::liveness::{Liveness, PING_EVERY_MS};
use crate::streams::{Streams, transfer};
use dhow_api::kinds::{Kind, POD};
use dhow_api::status::{ApiError, CauseReason, Reason};
use dhow_api::{Tree, meta};
use dhow_controllers::{
    Answer, Config, Controllers, In, Out, Propagation, Question, Series, Write, WriteFault, WriteId,
};
use dhow_gate::certificates;
use dhow_gate::options::{self, DeleteOptions};
use dhow_gate::request::Query;
use dhow_gate::write::{self as plan, Name, Part};
use dhow_state::{Change, Object};
use dhow_store::WatchItem;
use dhow_tasks::Shares;
use dhow_types::{Machine, NodeName, Revision};
use futures_util::FutureExt;
use serde_json::json;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};
use tracing::{debug, warn};

/// Writes under way at a time: enough to fill the store's group commits, few enough that clients get their turn. One
/// namespace gets 192. Under a quota they run one after another, so it must not get all.
const WRITES_MAX: usize = 256;
/// How long an event waits before it is written. What it tells of usually has consequences at once, such as a Pod that is
/// scheduled and starts: their writes would wait for its sync.
const EVENT_REST: Duration = Duration::from_millis(20);
/// The same if there are webhooks. Writes may wait for those for half a minute, and the others shall not.
const ASKED_WRITES_MAX: usize = 4096;
/// Questions about pods that are looked into at a time; each may wait for several nodes.
const MEASURES_MAX: usize = 16;
/// Without a wish of its own, a machine is woken this often at the latest; it costs nothing and bounds the harm of a
/// forgotten wake-up.
const REST_MAX: Duration = Duration::from_secs(10);
/// The loop yields at least this often. While changes keep coming it never waits, and the runtime keeps the task that it
/// has started or woken last on the same thread, where no other thread can take it.
const YIELD_EVERY: Duration = Duration::from_millis(10);

type Written = (WriteId, Result<Option<Revision>, WriteFault>);

/// Controllers that have panicked begin anew after this rest: from the present state, since they keep none of their
/// own.
const PANIC_REST: Duration = Duration::from_secs(1);

/// The parts of the server that carry out the controllers' writes and measurements.
pub(crate) struct Executor {
    pub(crate) store: Arc<Store>,
    pub(crate) certs: Arc<Certs>,
    pub(crate) access: Arc<Access>,
    pub(crate) streams: Arc<Streams>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) aggregation: Arc<Aggregation>,
    pub(crate) metrics: Arc<Metrics>,
    /// Issues certificates for Ingresses.
    pub(crate) authority: Option<Arc<Authority>>,
}

/// Runs the controllers whenever this member leads, until told to stop. When they cannot keep up with the changes, they
/// begin anew. Two members that both take themselves for the leader for a moment do no harm: every write names the
/// revision that it was decided on.
pub(crate) async fn run(executor: Arc<Executor>, config: Config) {
    let mut machine = Controllers::new(config);
    let mut pulse = Liveness::default();
    let Some(first_term) = executor.store.wait_for_term().await else { return };
    while executor.store.wait_until_leading().await {
        // The state of a new leader may lack what the old one has acknowledged last.
        if executor.store.replica.barrier().await.is_err() || executor.store.clock.fault().is_some() {
            executor.store.background_stop.or(tokio::time::sleep(PANIC_REST)).await;
            pulse = Liveness::default();
            continue;
        }
        let mut ca = executor.certs.ca_changes();
        machine.set_ca_pem(executor.certs.ca_pem());
        let mut run = Run {
            machine,
            write_places: Shares::new(WRITES_MAX),
            asked_write_places: Shares::new(ASKED_WRITES_MAX),
            writes: JoinSet::new(),
            measure_places: Shares::new(MEASURES_MAX),
            measures: JoinSet::new(),
            pulse,
            has_taken_over: executor.store.role.borrow().term > first_term,
            wishes: Vec::new(),
        };
        let has_panicked = tokio::select! {
            ended = AssertUnwindSafe(run.until_lagged(&executor)).catch_unwind() => ended.is_err(),
            // The restart publishes the new bundle in every namespace.
            Ok(()) = ca.changed() => false,
        };
        if has_panicked {
            executor.store.health.duties.note_failure("running the controllers", "they panicked, and are restarted");
            executor.store.background_stop.or(tokio::time::sleep(PANIC_REST)).await;
        }
        machine = run.machine.restart();
        pulse = run.pulse.restart();
    }
}

struct Run {
    machine: Controllers,
    write_places: Shares,
    asked_write_places: Shares,
    /// Includes those that wait for a place. The machine bounds their number.
    writes: JoinSet<Written>,
    measure_places: Shares,
    /// Includes those that wait for a place: autoscalers ask each question only once at a time.
    measures: JoinSet<(Question, Answer)>,
    /// Which nodes answer on their links.
    pulse: Liveness,
    /// False for the first leader after a start of the control plane. Stopped agents may then be starting as well, so
    /// they get their whole grace period.
    has_taken_over: bool,
    wishes: Vec<Out>,
}

/// What the loop wakes up for.
enum Event {
    Stop,
    Watched(Option<WatchItem>),
    Written(Written),
    Measured(Question, Answer),
    Ping,
    Wake,
}

impl Run {
    async fn until_lagged(&mut self, executor: &Arc<Executor>) {
        let clock = &executor.store.clock;
        let last_step = executor.store.clock.last_step();
        let mut changes = executor.store.replica.watch_all();
        for object in std::mem::take(&mut changes.objects) {
            self.handle(In::Changed(Arc::new(initial(object))));
        }
        self.handle(In::Synced);
        let mut deposed = std::pin::pin!(executor.store.wait_until_deposed());
        let mut pings = tokio::time::interval(Duration::from_millis(PING_EVERY_MS));
        pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut yielded = Instant::now();
        loop {
            // Their timers, and what they have just planned, are by another clock.
            if clock.last_step() != last_step {
                return warn!("the clock has stepped; restarting the controllers");
            }
            self.wake_if_due(executor);
            if yielded.elapsed() >= YIELD_EVERY {
                tokio::task::yield_now().await;
                yielded = Instant::now();
            }
            let rest = self.rest();
            let event = tokio::select! {
                biased;
                () = &mut deposed => Event::Stop,
                Some(measured) = self.measures.join_next(), if !self.measures.is_empty() => match measured {
                    Ok((question, answer)) => Event::Measured(question, answer),
                    // A panic is logged by the runtime; the question is asked again.
                    Err(_) => Event::Wake,
                },
                _ = pings.tick() => Event::Ping,
                item = changes.next() => Event::Watched(item),
                // After the changes, which one namespace's steady results would otherwise keep out. Every round takes the
                // results that are there.
                Some(written) = self.writes.join_next(), if !self.writes.is_empty() => match written {
                    Ok(written) => Event::Written(written),
                    // A panic is logged by the runtime; its controller learns nothing, so all restart.
                    Err(_) => return,
                },
                () = tokio::time::sleep(rest) => Event::Wake,
            };
            match event {
                Event::Stop | Event::Watched(None) => {
                    // A deposed leader may be cut off, so the links that it loses say nothing about their nodes.
                    self.pulse = Liveness::default();
                    return;
                }
                Event::Watched(Some(WatchItem::Lagged)) => {
                    return warn!("the controllers fell behind the watch; restarting them");
                }
                Event::Watched(Some(WatchItem::Progress(_))) | Event::Wake => {}
                Event::Watched(Some(WatchItem::Changes(changes))) => {
                    for change in changes {
                        self.handle(In::Changed(change));
                    }
                }
                Event::Written(written) => self.written(written),
                Event::Measured(question, answer) => self.handle(In::Measured { question, answer }),
                Event::Ping => self.look_for_silent_nodes(executor),
            }
            while let Some(written) = self.writes.try_join_next() {
                let Ok(written) = written else { return };
                self.written(written);
            }
        }
    }

    fn look_for_silent_nodes(&mut self, executor: &Executor) {
        for (node, since) in self.pulse.look(now(), &executor.streams.nodes.ping()) {
            self.handle(In::Silent { node: NodeName::new(node), since });
        }
        if self.has_taken_over {
            self.machine.stopped_nodes().for_each(|node| self.pulse.note_stopped(node));
        }
    }

    fn written(&mut self, (id, result): Written) {
        self.handle(In::Written { id, result });
    }

    fn handle(&mut self, input: In) {
        self.machine.handle(now(), input, &mut self.wishes);
    }

    fn wake_if_due(&mut self, executor: &Arc<Executor>) {
        let at = now();
        if self.machine.next_wake().is_some_and(|due| due <= at) {
            self.machine.wake(at, &mut self.wishes);
        }
        for wish in std::mem::take(&mut self.wishes) {
            match wish {
                Out::Write { id, by, owner, weight, write } => {
                    self.start_write(executor.clone(), (owner, weight), id, by, write)
                }
                Out::Measure { owner, question } => self.start_measure(executor.clone(), owner, question),
            }
        }
    }

    fn rest(&self) -> Duration {
        let at = now();
        self.machine.next_wake().map_or(REST_MAX, |due| Duration::from_millis(due.ms_since(at)).min(REST_MAX))
    }

    fn start_measure(&mut self, executor: Arc<Executor>, owner: Arc<str>, question: Question) {
        let places = self.measure_places.clone();
        self.measures.spawn(async move {
            let _place = places.wait(&owner).await;
            let answer = Box::pin(autoscaling::answer(&executor.metrics, &question)).await;
            (question, answer)
        });
    }

    fn start_write(
        &mut self,
        executor: Arc<Executor>,
        (owner, weight): (Arc<str>, usize),
        id: WriteId,
        by: &'static str,
        write: Write,
    ) {
        let has_webhooks = executor.store.webhooks.now().is_some();
        let places = if has_webhooks { &self.asked_write_places } else { &self.write_places }.clone();
        // A large write takes the same part of either pool, and fits beside one busy namespace.
        let all = if has_webhooks { ASKED_WRITES_MAX } else { WRITES_MAX };
        let amount = (1 + (weight - 1) * (all / WRITES_MAX)).min(all / 4);
        self.writes.spawn(async move {
            if matches!(write, Write::Event { .. }) {
                tokio::time::sleep(EVENT_REST).await;
            }
            let _place = places.wait_many(&owner, amount).await;
            // The future is large, so a write that still waits does not have one.
            Box::pin(webhooks::as_controller(by, async move {
                // The controller retries this write like any that failed, and the others go on.
                let result = AssertUnwindSafe(carry_out(&executor, write)).catch_unwind().await;
                let result = result.unwrap_or_else(|_| Err(ApiError::internal("the write panicked; this is a bug")));
                if let Err(error) = &result {
                    debug!(by, code = error.code, message = %error.message, "a controller's write was rejected");
                }
                (id, result.map(|done| done.revision).map_err(fault))
            }))
            .await
        });
    }
}

/// An object that was there before the watch began, as a change.
fn initial(object: Arc<Object>) -> Change {
    Change { revision: object.revision, key: object.key.clone(), old: None, new: Some(object.clone()), last: object }
}

fn fault(error: ApiError) -> WriteFault {
    match error.reason {
        Reason::Conflict => WriteFault::Conflict,
        Reason::AlreadyExists => WriteFault::AlreadyExists,
        Reason::NotFound => WriteFault::NotFound,
        Reason::Invalid | Reason::BadRequest | Reason::Forbidden | Reason::RequestEntityTooLarge => {
            WriteFault::Invalid(error.message)
        }
        _ if error.has_cause(CauseReason::SnapshotMissing) => WriteFault::SnapshotMissing(error.message),
        _ => WriteFault::Other(error.message),
    }
}

fn kind_of(executor: &Executor, tree: &Tree) -> Result<Kind, ApiError> {
    let kinds = executor.store.kinds();
    kinds.by_kind(meta::api_version(tree), meta::kind(tree)).cloned().ok_or_else(ApiError::no_such_path)
}

fn kind_named(executor: &Executor, resource: &str) -> Result<Kind, ApiError> {
    executor.store.kinds().by_group_resource(resource).cloned().ok_or_else(ApiError::no_such_path)
}

fn name_of(tree: &Tree) -> Name<'_> {
    Name { namespace: meta::namespace(tree), name: meta::name(tree) }
}

/// Carries out one write of a controller, as if a client had asked for it.
async fn carry_out(executor: &Executor, write: Write) -> Result<CompletedWrite, ApiError> {
    match write {
        Write::Create { tree } => create(executor, &tree).await,
        Write::AfterTransfer { transfer, then } => {
            Box::pin(transfer::run(&executor.streams, *transfer)).await?;
            Box::pin(carry_out(executor, *then)).await
        }
        Write::CreateLike { series, name } => {
            let kind = &kind_of(executor, &series.tree)?;
            let Series { tree, first } = &*series;
            executor.admission.write(kind, false, |ctx| plan::create_like(ctx, kind, tree, &name, first)).await
        }
        Write::Update { tree } => {
            let kind = &kind_of(executor, &tree)?;
            executor.admission.write(kind, false, |ctx| plan::update(ctx, kind, name_of(&tree), tree.clone())).await
        }
        Write::SignToken { mut tree } => {
            let kind = &kind_of(executor, &tree)?;
            tree["stringData"]["token"] = accounts::token_for_secret(&executor.access, &tree)?.into();
            executor.admission.write(kind, false, |ctx| plan::update(ctx, kind, name_of(&tree), tree.clone())).await
        }
        Write::ApproveCertificate { tree } => {
            let kind = &kind_of(executor, &tree)?;
            let approved = certificates::auto_approve(tree, &executor.store.view())?;
            let name = name_of(&approved);
            executor
                .admission
                .write(kind, false, |ctx| plan::update_part(ctx, kind, name, approved.clone(), Part::Approval))
                .await
        }
        Write::SignCertificate { tree } => {
            let kind = &kind_of(executor, &tree)?;
            let signed = Box::pin(certs::sign_request(&executor.store, &executor.certs, tree)).await?;
            executor
                .admission
                .write(kind, false, |ctx| plan::update_part(ctx, kind, name_of(&signed), signed.clone(), Part::Status))
                .await
        }
        // Seldom, and much larger than all others.
        Write::OrderCertificate { order } => {
            Box::pin(acme::fulfill(&executor.admission, executor.authority.as_deref(), &order)).await
        }
        Write::UpdateStatus { tree } => {
            let kind = &kind_of(executor, &tree)?;
            executor
                .admission
                .write(kind, false, |ctx| plan::update_part(ctx, kind, name_of(&tree), tree.clone(), Part::Status))
                .await
        }
        Write::Resize { tree } => {
            executor
                .admission
                .write(&POD, false, |ctx| plan::update_part(ctx, &POD, name_of(&tree), tree.clone(), Part::Resize))
                .await
        }
        Write::Scale { resource, api_version, namespace, name, replicas } => {
            let kind = json!({"apiVersion": api_version, "kind": kind_named(executor, &resource)?.kind()});
            let kind = &kind_of(executor, &kind)?;
            let name = Name { namespace: &namespace, name: &name };
            let scale = json!({"spec": {"replicas": replicas}});
            executor.admission.write(kind, false, |ctx| plan::update_scale(ctx, kind, name, &scale)).await
        }
        Write::Finalize { tree } => {
            Box::pin(aggregation::empty_namespace(&executor.aggregation, meta::name(&tree))).await?;
            let kind = &kind_of(executor, &tree)?;
            executor
                .admission
                .write(kind, false, |ctx| plan::update_part(ctx, kind, name_of(&tree), tree.clone(), Part::Finalize))
                .await
        }
        Write::Delete { resource, namespace, name, uid, grace_s, propagation, disruption } => {
            let kind = &kind_named(executor, &resource)?;
            let options = DeleteOptions {
                grace_s,
                uid: Some(uid.as_str().to_owned()),
                propagation: Some(match propagation {
                    Propagation::Background => options::Propagation::Background,
                    Propagation::Orphan => options::Propagation::Orphan,
                    Propagation::Foreground => options::Propagation::Foreground,
                }),
                disruption: disruption
                    .map(|why| options::Disruption { reason: why.reason.to_owned(), message: why.message }),
                ..DeleteOptions::default()
            };
            let name = Name { namespace: &namespace, name: &name };
            executor.admission.write(kind, false, |ctx| plan::delete(ctx, kind, name, &options)).await
        }
        Write::Bind { namespace, pod, uid, node } => {
            let binding = json!({
                "metadata": {"name": &*pod, "namespace": &*namespace, "uid": uid.as_str()},
                "target": {"kind": "Node", "name": node.as_str()},
            });
            let name = Name { namespace: &namespace, name: &pod };
            executor.admission.write(&POD, false, |ctx| plan::bind(ctx, &POD, name, &binding)).await
        }
        Write::Evict { namespace, pod, uid } => {
            let eviction = json!({
                "metadata": {"name": &*pod, "namespace": &*namespace},
                "deleteOptions": {"preconditions": {"uid": uid.as_str()}},
            });
            let name = Name { namespace: &namespace, name: &pod };
            executor
                .admission
                .write(&POD, false, |ctx| plan::evict(ctx, &POD, name, &eviction, &Query::default()))
                .await
        }
        Write::Remove { resource, namespace, name, uid } => {
            let kind = &kind_named(executor, &resource)?;
            let name = Name { namespace: &namespace, name: &name };
            executor.admission.write(kind, false, |ctx| plan::remove(ctx, kind, name, &uid)).await
        }
        Write::Event { tree } => record_event(executor, tree).await,
    }
}

async fn create(executor: &Executor, tree: &Tree) -> Result<CompletedWrite, ApiError> {
    let kind = &kind_of(executor, tree)?;
    executor.admission.write(kind, false, |ctx| plan::create(ctx, kind, meta::namespace(tree), tree.clone())).await
}

/// Creates an event, or replaces the one of the same name whose count has grown.
async fn record_event(executor: &Executor, tree: Tree) -> Result<CompletedWrite, ApiError> {
    match create(executor, &tree).await {
        Err(error) if error.reason == Reason::AlreadyExists => {
            let kind = &kind_of(executor, &tree)?;
            executor.admission.write(kind, false, |ctx| plan::update(ctx, kind, name_of(&tree), tree.clone())).await
        }
        other => other,
    }
}
