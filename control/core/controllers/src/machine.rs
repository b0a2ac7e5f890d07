//! The machine that drives controllers, scheduler and events.

use crate::cache::{Cache, Seen};
use crate::config::Config;
use crate::controllers::{CONTROLLERS, Memories, NodeGroupMemory, Tally};
use crate::events::{Events, Note, Pace, PendingEvent, Severity};
use crate::fair::{FairQueue, OWNER_WRITES_MAX, owner_of};
use crate::io::{In, Out, Write, WriteFault, WriteId};
use crate::metrics::{Answer, Metrics, Question};
use crate::plan::{Controller, Ctx, Plan, Planned, target};
use crate::queue::{ControllerId, Job, Queue};
use crate::scheduler::{self, Attempt, Scheduler};
use crate::views::{ConditionStatus, Node};
use dhow_state::{Change, Key};
use dhow_types::{Machine, Revision, Time};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// The owners of bindings and of events, which must not wait behind a namespace's slow writes. No namespace has such a name.
const SCHEDULER: &str = ":scheduler";
const EVENTS: &str = ":events";
/// Events that wait for their result: they must not keep the writes that matter waiting.
const EVENTS_IN_FLIGHT_MAX: usize = 64;
/// Events of each severity that wait to be written, a few hundred bytes each. Those beyond a namespace's share are
/// dropped.
const EVENTS_WAITING_MAX: usize = 16_384;
/// Keys that one wake runs, so that changes are taken in between.
const RUNS_PER_WAKE_MAX: usize = 256;

/// How often the machine is woken at the least once it acts: what it has not noticed for longer than
/// [`AWAY_MS`], it slept through.
const TICK_MS: u64 = 5_000;
/// A longer silence than this means that we were away (the process was stopped, the machine suspended), and that
/// silent nodes may have been as well: each gets its whole grace period again.
const AWAY_MS: u64 = 15_000;

/// When a key whose reconciliation has panicked is tried again, unless a change wakes it.
const PANIC_RETRY_MS: u64 = 30_000;
/// The cost assumed for a panic, so that the queue gives the key its longest delay.
const PANIC_COST_US: u64 = 1_000_000;

/// The requester of a write.
#[derive(Debug)]
enum By {
    Job { job: Job, key: Option<Key>, weight: usize, done: Option<Note>, refused: Option<Note> },
    Scheduler(Attempt),
    Events,
}

/// All controllers and the scheduler.
///
/// [`handle`](Machine::handle) only takes things in; what follows from them is decided in [`wake`](Machine::wake), so
/// a shell that hands over all changes it has before it wakes the machine gets one decision for a burst of changes.
pub struct Controllers {
    table: &'static [Controller],
    config: Config,
    synced: bool,
    cache: Cache,
    queue: Queue,
    scheduler: Scheduler,
    events: Events,
    events_waiting: FairQueue<PendingEvent>,
    /// Warnings, which do not wait behind thousands of good news.
    warnings_waiting: FairQueue<PendingEvent>,
    events_in_flight: usize,
    attempts_in_flight: usize,
    events_pace: Pace,
    in_flight: BTreeMap<WriteId, By>,
    metrics: Metrics,
    memories: Memories,
    node_groups: NodeGroupMemory,
    tallies: BTreeMap<Key, Tally>,
    panics: u64,
    last_id: u64,
    now: Time,
}

impl Controllers {
    /// Controllers that know nothing yet; they act after [`In::Synced`].
    pub fn new(config: Config) -> Self {
        Self {
            table: CONTROLLERS,
            scheduler: Scheduler::new(&config),
            events: Events::new(config.seed),
            config,
            synced: false,
            cache: Cache::default(),
            queue: Queue::default(),
            events_waiting: FairQueue::default(),
            warnings_waiting: FairQueue::default(),
            events_in_flight: 0,
            attempts_in_flight: 0,
            events_pace: Pace::default(),
            in_flight: BTreeMap::new(),
            metrics: Metrics::default(),
            memories: Memories::default(),
            node_groups: NodeGroupMemory::default(),
            tallies: BTreeMap::new(),
            panics: 0,
            last_id: 0,
            now: Time::default(),
        }
    }

    /// Returns controllers that know nothing yet. If the scheduler has panicked over a Pod, they do not schedule that Pod.
    pub fn restart(self) -> Self {
        Self { scheduler: self.scheduler.restart(&self.config), ..Self::new(self.config) }
    }

    /// Sets the CA bundle that is published in namespaces. Call it before the first input.
    pub fn set_ca_pem(&mut self, ca_pem: String) {
        self.config.ca_pem = Some(ca_pem);
    }

    /// Lists the nodes that still count as ready, although their agents have stopped in order. Report them with
    /// [`In::Silent`] if they do not return. The nodes of a Site keep their grace period, and are not listed.
    pub fn stopped_nodes(&self) -> impl Iterator<Item = &str> {
        let stopped = self.cache.all::<Node>("").filter(|node| node.has_stopped);
        let ready = stopped.filter(|node| node.ready == Some(ConditionStatus::True));
        ready.filter(|node| self.cache.profile_of(node).is_none()).map(|node| &*node.object.key.name)
    }

    /// Returns the number of panics that were confined to one object. Tests check that there are none.
    pub fn panics(&self) -> u64 {
        self.panics
    }

    /// Returns the number of entries that each part remembers. Tests check that they do not grow with deleted objects.
    pub fn remembered(&self) -> BTreeMap<&'static str, usize> {
        let own = [
            ("writes in flight", self.in_flight.len()),
            ("pending events", self.events_waiting.len() + self.warnings_waiting.len()),
            ("events remembered", self.events.len()),
            ("questions", self.metrics.len()),
            ("autoscalers remembered", self.memories.len()),
            ("tallies of quotas", self.tallies.len()),
            ("entries of node groups", self.node_groups.len()),
        ];
        let parts = self.cache.sizes().into_iter().chain(self.queue.sizes()).chain(self.scheduler.sizes());
        parts.chain(own).collect()
    }

    /// Names the indexes and accounts that are not what they would be if they were made anew of the same objects. Tests check
    /// that there are none.
    pub fn drifted(&self) -> Vec<&'static str> {
        let mut cache = Cache::default();
        let mut scheduler = Scheduler::new(&self.config);
        for Seen { key, new, .. } in self.cache.all_as_new() {
            let object = new.expect("every listed object exists").object;
            let revision = object.revision;
            let new = Some(Arc::clone(&object));
            cache.apply(self.now, &Change { revision, key, old: None, new, last: object });
        }
        cache.all_as_new().iter().for_each(|seen| scheduler.observe(self.now, seen));
        let indexes = self.cache.indexes().into_iter().zip(cache.indexes());
        let indexes = indexes.filter(|(is, should_be)| is != should_be).map(|((name, _), _)| name);
        indexes.chain(self.scheduler.drifted(&self.cache, scheduler)).collect()
    }

    /// Takes note of the time, which never goes back.
    fn advance(&mut self, now: Time) -> Time {
        if self.synced && now.ms_since(self.now) > AWAY_MS {
            self.cache.reset_heartbeats(now);
        }
        self.now = self.now.max(now);
        self.now
    }

    fn synced(&mut self, now: Time) {
        (self.synced, self.cache.watched_since) = (true, now);
        for seen in self.cache.all_as_new() {
            self.spread(now, &seen);
        }
    }

    /// Wakes the controllers that a change may matter to.
    fn spread(&mut self, now: Time, seen: &Seen) {
        for (id, controller) in self.table.iter().enumerate() {
            let queue = &mut self.queue;
            let wake = || (controller.wakes)(&self.cache, seen, &mut |key| queue.add((ControllerId(id), key), now));
            // The panic hook has reported it. This controller misses one change of one object.
            self.panics += u64::from(catch_unwind(AssertUnwindSafe(wake)).is_err());
        }
        self.scheduler.observe(now, seen);
    }

    fn written(&mut self, now: Time, id: WriteId, result: Result<Option<Revision>, WriteFault>) {
        match self.in_flight.remove(&id) {
            None => {}
            Some(By::Events) => self.events_in_flight -= 1,
            Some(By::Scheduler(attempt)) => {
                self.attempts_in_flight -= 1;
                let note = self.scheduler.written(now, &attempt, result);
                self.note(now, scheduler::NAME, note);
            }
            Some(By::Job { job, key, weight, done, refused }) => {
                let name = self.table[job.0.0].name;
                let result = match result {
                    Ok(revision) => {
                        self.note(now, name, done);
                        Ok(key.zip(revision))
                    }
                    Err(fault) => {
                        let told = !matches!(fault, WriteFault::Conflict | WriteFault::AlreadyExists);
                        let refused = refused.filter(|_| told).map(|mut note| {
                            note.message = format!("{}{fault}", note.message);
                            note
                        });
                        self.note(now, name, refused);
                        Err(fault)
                    }
                };
                self.queue.written(&job, weight, result, &self.cache, now);
            }
        }
    }

    fn measured(&mut self, now: Time, question: &Question, answer: Answer) {
        for asker in self.metrics.take(now, question, answer) {
            self.queue.add(asker, now);
        }
    }

    fn note(&mut self, now: Time, by: &'static str, note: Option<Note>) {
        let Some(note) = note else { return };
        let told = self.events.record(now, by, &note);
        let uid = &note.about.index.uid;
        if self.cache.by_uid(uid).is_none() {
            // The result of a write came after the object's end.
            self.events.forget(uid);
        }
        let waiting = match note.severity {
            Severity::Normal => &mut self.events_waiting,
            Severity::Warning => &mut self.warnings_waiting,
        };
        let owner = owner_of(&note.about.key);
        if let Some(told) = told
            && waiting.has_room(owner, EVENTS_WAITING_MAX)
        {
            waiting.push(owner.clone(), told);
        }
    }

    fn send(&mut self, by: &'static str, write: Write, answer: By, out: &mut Vec<Out>) {
        self.last_id += 1;
        let id = WriteId(self.last_id);
        let (owner, weight) = match &answer {
            By::Job { job, weight, .. } => (owner_of(&job.1).clone(), *weight),
            By::Scheduler(_) => (SCHEDULER.into(), self.weigh(&write).1),
            By::Events => (EVENTS.into(), 1),
        };
        self.in_flight.insert(id, answer);
        out.push(Out::Write { id, by, owner, weight, write });
    }

    /// Returns the target of a write, and its weight.
    fn weigh(&self, write: &Write) -> (Option<Key>, usize) {
        let key = target(self.cache.kinds(), write);
        let weight = crate::weight::of_write(&self.cache, key.as_ref(), write);
        (key, weight)
    }

    fn run_jobs(&mut self, now: Time, out: &mut Vec<Out>) {
        for _ in 0..RUNS_PER_WAKE_MAX {
            let Some((job, history)) = self.queue.pop(now) else { return };
            let controller = &self.table[job.0.0];
            let ctx = Ctx {
                cache: &self.cache,
                config: &self.config,
                now,
                history,
                metrics: &self.metrics,
                memories: &self.memories,
                node_groups: &self.node_groups,
                tally: self.tallies.get(&job.1),
                scheduler: &self.scheduler,
                queue: &self.queue,
                job: &job,
            };
            // A controller only reads the state, so its panic leaves the other keys unaffected.
            let plan = catch_unwind(AssertUnwindSafe(|| (controller.reconcile)(&ctx, &job.1)));
            let plan = plan.unwrap_or_else(|_| self.plan_after_panic(&job.1));
            let weighed: Vec<_> = plan.writes.iter().map(|planned| self.weigh(&planned.write)).collect();
            self.queue.ran(&job, weighed.iter().map(|(_, weight)| weight).sum(), plan.cost_us, now);
            if let Some(ms) = plan.again_in_ms {
                self.queue.add(job.clone(), now + ms);
            }
            if let Some(memory) = plan.memory {
                self.memories.keep(&job.1, memory);
            }
            if let Some(memory) = plan.node_groups {
                self.node_groups = memory;
            }
            self.tallies.extend(plan.tally.map(|tally| (job.1.clone(), tally)));
            for question in plan.questions {
                if self.metrics.ask(now, &question, &job) {
                    out.push(Out::Measure { owner: owner_of(&job.1).clone(), question });
                }
            }
            for (Planned { write, done, refused }, (key, weight)) in plan.writes.into_iter().zip(weighed) {
                let answer = By::Job { job: job.clone(), key, weight, done, refused };
                self.send(controller.name, write, answer, out);
            }
            for note in plan.notes {
                self.note(now, controller.name, Some(note));
            }
        }
    }

    fn plan_after_panic(&mut self, key: &Key) -> Plan {
        self.panics += 1;
        let message =
            "the controller panicked on this object and will retry; this is a bug, see the control node's log";
        let note = self.cache.object(key).map(|object| Note::warning(object, "ControllerPanicked", message));
        let notes = note.into_iter().collect();
        let again_in_ms = Some(PANIC_RETRY_MS);
        Plan { notes, again_in_ms, cost_us: PANIC_COST_US, ..Plan::default() }
    }

    fn run_scheduler(&mut self, now: Time, out: &mut Vec<Out>) {
        let room = OWNER_WRITES_MAX.saturating_sub(self.attempts_in_flight);
        let decided = self.scheduler.schedule(now, &self.cache, room);
        self.attempts_in_flight += decided.writes.len();
        for (attempt, write) in decided.writes {
            self.send(scheduler::NAME, write, By::Scheduler(attempt), out);
        }
        for note in decided.notes {
            self.note(now, scheduler::NAME, Some(note));
        }
    }

    fn send_events(&mut self, now: Time, out: &mut Vec<Out>) {
        while self.events_in_flight < EVENTS_IN_FLIGHT_MAX
            && self.events_pace.wait_ms(now) == 0
            && let Some(told) = self.warnings_waiting.pop(|_| true).or_else(|| self.events_waiting.pop(|_| true))
        {
            self.events_in_flight += 1;
            self.events_pace.take(now);
            self.send(told.source(), told.into_write(), By::Events, out);
        }
    }

    /// When the next event that waits may be written, unless others have to come back first.
    fn next_event(&self) -> Option<Time> {
        let waits = !self.events_waiting.is_empty() || !self.warnings_waiting.is_empty();
        let may = waits && self.events_in_flight < EVENTS_IN_FLIGHT_MAX;
        may.then(|| self.now + self.events_pace.wait_ms(self.now))
    }
}

impl Machine for Controllers {
    type In = In;
    type Out = Out;

    fn handle(&mut self, now: Time, input: In, _out: &mut Vec<Out>) {
        let now = self.advance(now);
        match input {
            In::Changed(change) => {
                let seen = self.cache.apply(now, &change);
                if let Some(uid) = seen.ended() {
                    self.events.forget(uid);
                    self.memories.forget(&seen.key);
                    self.tallies.remove(&seen.key);
                }
                if self.synced {
                    self.cache.note_call(now, &seen);
                    self.spread(now, &seen);
                }
            }
            In::Synced => self.synced(now),
            In::Written { id, result } => self.written(now, id, result),
            In::Measured { question, answer } => self.measured(now, &question, answer),
            In::Silent { node, since } => {
                if let Some(seen) = self.cache.presume_lost(now, node.as_str(), since).filter(|_| self.synced) {
                    self.spread(now, &seen);
                }
            }
        }
    }

    fn next_wake(&self) -> Option<Time> {
        if !self.synced {
            return None;
        }
        if self.queue.has_settled(&self.cache) {
            return Some(self.now);
        }
        let tick = Some(self.now + TICK_MS);
        let event = self.next_event();
        let scheduler = self.scheduler.next().filter(|_| self.attempts_in_flight < OWNER_WRITES_MAX);
        [self.queue.next(), scheduler, event, tick].into_iter().flatten().min()
    }

    fn wake(&mut self, now: Time, out: &mut Vec<Out>) {
        let now = self.advance(now);
        if !self.synced {
            return;
        }
        self.queue.settle(&self.cache, now);
        self.queue.forget(now);
        self.run_jobs(now, out);
        self.run_scheduler(now, out);
        self.send_events(now, out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use dhow_state::Object;

    #[test]
    fn a_warning_does_not_wait_behind_good_news() {
        let text = Bytes::from_static(br#"{"metadata":{"name":"p","namespace":"d","uid":"u"}}"#);
        let pod = Arc::new(Object::restore(Key::new("pods", "d", "p"), Revision(1), text).unwrap());
        let mut controllers = Controllers::new(Config::default());
        let now = Time::from_secs(1);
        let mut out = Vec::new();
        controllers.note(now, "tester", Some(Note::normal(&pod, "Scheduled", "good")));
        controllers.note(now, "tester", Some(Note::warning(&pod, "FailedScheduling", "bad")));
        controllers.send_events(now, &mut out);
        let reasons = out.iter().map(|out| match out {
            Out::Write { write: Write::Event { tree }, .. } => tree["reason"].as_str().unwrap(),
            other => panic!("not an event: {other:?}"),
        });
        assert_eq!(reasons.collect::<Vec<_>>(), ["FailedScheduling", "Scheduled"]);
    }

    /// Starts the controllers with Pods of these names, and returns the event reasons and objects of their first round.
    fn first_events(mut controllers: Controllers, names: &[&str]) -> Vec<String> {
        let now = Time::from_secs(1);
        let mut out = Vec::new();
        for name in names {
            let tree = serde_json::json!({"metadata": {"name": name, "namespace": "d", "uid": name}, "spec": {}});
            let pod = Object::restore(Key::new("pods", "d", *name), Revision(1), tree.to_string().into()).unwrap();
            let key = pod.key.clone();
            let last = Arc::new(pod);
            let change = Change { revision: Revision(1), key, old: None, new: Some(last.clone()), last };
            controllers.handle(now, In::Changed(Arc::new(change)), &mut out);
        }
        controllers.handle(now, In::Synced, &mut out);
        controllers.wake(now, &mut out);
        let events = out.iter().filter_map(|out| match out {
            Out::Write { write: Write::Event { tree }, .. } => Some(tree),
            _ => None,
        });
        events.map(|tree| format!("{} {}", tree["reason"], tree["involvedObject"]["name"]).replace('"', "")).collect()
    }

    #[test]
    fn a_panic_in_a_controller_affects_one_object() {
        static FAULTY: &[Controller] = &[Controller {
            name: "faulty",
            wakes: |_, seen, wake| {
                assert!(*seen.key.name != *"a", "planted");
                wake(seen.key.clone());
            },
            reconcile: |ctx, key| {
                assert!(*key.name != *"b", "planted");
                Plan { notes: vec![Note::normal(ctx.cache.object(key).unwrap(), "Reconciled", "")], ..Plan::default() }
            },
        }];
        let mut events =
            first_events(Controllers { table: FAULTY, ..Controllers::new(Config::default()) }, &["a", "b", "c"]);
        events.retain(|event| !event.starts_with("FailedScheduling"));
        assert_eq!(events, ["ControllerPanicked b", "Reconciled c"]);
    }

    #[test]
    fn a_pod_that_the_scheduler_has_panicked_over_is_skipped() {
        let mut controllers = Controllers::new(Config::default());
        controllers.scheduler.deciding = Some("a".to_owned());
        assert_eq!(first_events(controllers.restart().restart(), &["a", "b"]), ["FailedScheduling b"]);
    }

    #[test]
    fn large_templates_put_few_pods_under_way() {
        use serde_json::json;
        let labels = json!({"a": "b"});
        let container = json!({"name": "c", "image": "i", "args": vec!["a"; 60_000]});
        let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}});
        for (resource, kind, mode) in [
            ("replicasets.apps", "ReplicaSet", ""),
            ("jobs.batch", "Job", "NonIndexed"),
            ("jobs.batch", "Job", "Indexed"),
            ("statefulsets.apps", "StatefulSet", ""),
            ("daemonsets.apps", "DaemonSet", ""),
        ] {
            let mut controllers = Controllers::new(Config::default());
            let now = Time::from_secs(1);
            let mut out = Vec::new();
            let mut revision = 0;
            let mut store = |controllers: &mut Controllers, key: Key, mut tree: serde_json::Value| {
                revision += 1;
                tree["metadata"]["uid"] = revision.to_string().into();
                let last = Arc::new(Object::restore(key.clone(), Revision(revision), tree.to_string().into()).unwrap());
                let change = Change { revision: last.revision, key, old: None, new: Some(last.clone()), last };
                controllers.handle(now, In::Changed(Arc::new(change)), &mut Vec::new());
            };
            for name in (0..50).map(|number| format!("n{number}")) {
                store(&mut controllers, Key::new("nodes", "", &*name), json!({"metadata": {"name": name}}));
            }
            let spec = json!({"replicas": 50, "parallelism": 50, "completions": 50, "completionMode": mode,
                "podManagementPolicy": "Parallel", "selector": {"matchLabels": labels}, "template": template});
            let set = json!({"kind": kind, "metadata": {"name": "s", "namespace": "d"}, "spec": spec});
            store(&mut controllers, Key::new(resource, "d", "s"), set);
            controllers.handle(now, In::Synced, &mut out);
            let mut pods = Vec::new();
            // The first round of two kinds stores a revision.
            for _ in 0..2 {
                controllers.wake(now, &mut out);
                for wish in std::mem::take(&mut out) {
                    let Out::Write { id, weight, write, .. } = wish else { continue };
                    match (target(controllers.cache.kinds(), &write), write) {
                        (Some(key), _) if &*key.resource == "pods" => pods.push(weight),
                        (Some(key), Write::Create { tree }) => {
                            store(&mut controllers, key, tree);
                            controllers.handle(now, In::Written { id, result: Ok(None) }, &mut out);
                        }
                        _ => controllers.handle(now, In::Written { id, result: Ok(None) }, &mut out),
                    }
                }
            }
            assert_eq!(pods, [63; 7], "{kind} {mode}");
        }
    }

    #[test]
    fn one_namespace_leaves_long_writes_to_the_others() {
        static SLOW: &[Controller] = &[Controller {
            name: "slow",
            wakes: |_, _, _| {},
            reconcile: |ctx, _| {
                let write = ctx.may_start(8).then(|| Write::Create { tree: serde_json::json!({}) }.into());
                Plan { writes: write.into_iter().collect(), ..Plan::default() }
            },
        }];
        let mut controllers = Controllers { table: SLOW, ..Controllers::new(Config::default()) };
        for (namespace, started) in [("a", 6), ("b", 2)] {
            let now = Time::from_secs(1);
            let mut out = Vec::new();
            for number in 0..20 {
                controllers.queue.add((ControllerId(0), Key::new("secrets", namespace, number.to_string())), now);
            }
            controllers.run_jobs(now, &mut out);
            assert_eq!(out.len(), started);
            assert!(out.iter().all(|out| matches!(out, Out::Write { owner, .. } if **owner == *namespace)));
        }
    }
}
