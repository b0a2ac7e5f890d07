//! Decides when an agent downloads a release, switches to it, and commits it.

use dhow_types::{Backoff, Machine, Time};

use super::{Binary, Message, Problem, Status, TRIES_MAX, Trial};
use crate::wire::printable;
use crate::{Failure, Phase, Reason, Report, Request, Version};

const PREPARE_RETRY: Backoff = Backoff::from_ms(2_000, 300_000);
const SYNC_RETRY: Backoff = Backoff::from_ms(1_000, 60_000);
/// The interval of checks while the agent waits for its Pods.
const POLL_MS: u64 = 1_000;
/// A new version must stay healthy for a tenth of its trial, but no longer than this.
const HEALTHY_MAX_MS: u64 = 60_000;
/// A crash of the committed version is reported until the agent has run for this long.
const CRASH_SHOWN_MS: u64 = 30 * 60_000;
/// The rest of a longer restart request is ignored.
const RESTART_BYTES_MAX: usize = 64;

/// What a Node's annotations ask of its agent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Asked {
    pub request: Option<Request>,
    pub restart: String,
}

/// A Pod that should keep running: it always restarts, and was not deleted, except after an eviction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pod {
    pub uid: String,
    /// `NAMESPACE/NAME`.
    pub name: String,
    pub ready: bool,
}

/// A control node's response to a report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contact {
    pub asked: Asked,
    /// The control node's clock.
    pub time: Time,
    /// The ready ones are sorted by UID. `None` unless the node is ready, has a link, and has got its Pods.
    pub pods: Option<Vec<Pod>>,
}

impl Contact {
    /// Leaves out the Pods that cannot fail a trial.
    fn without_tenants(mut self) -> Self {
        let namespaces = self.asked.request.as_ref().and_then(|request| request.namespaces.as_ref());
        if let Some((pods, namespaces)) = self.pods.as_mut().zip(namespaces) {
            pods.retain(|pod| namespaces.iter().any(|it| pod.name.split('/').next() == Some(it)));
        }
        self
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum In {
    /// The watch has delivered the Node. A saved Node does not count.
    Asked(Asked),
    /// The report on the Node is not the one that was last written.
    ReportLost,
    Starter(Status),
    /// The result of the last [`Out::Prepare`].
    Prepared(Result<Binary, Problem>),
    /// The result of [`Out::Sync`]; `None` after an error or a timeout.
    Synced(Option<Contact>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Out {
    /// Cancels the preparation, and deletes all stored versions except these.
    Keep(Vec<Version>),
    /// Downloads the release unless it is stored or installed, checks it, and fetches the Pods' code for it.
    Prepare(Request),
    /// Writes the report to the Node. At most one is in progress.
    Sync(Report),
    Send(Message),
}

#[derive(Clone, Debug)]
enum Step {
    Idle,
    /// Waits before the next preparation.
    Paused(Time),
    Preparing,
    /// Waits for the request to change.
    Staged,
    /// Announces the switch on the Node. The response tells whether it is still permitted.
    Confirming(Binary),
    /// This agent is the new version.
    Trying {
        linked_since: Option<Time>,
        healthy_since: Option<Time>,
    },
    /// Waits for the starter's response, or for the exit.
    Handed,
}

/// The agent's side of updates. The driver stops the agent when a [`Status`] says so.
#[derive(Clone, Debug)]
pub struct Updater {
    status: Status,
    started: Time,
    asked: Option<Asked>,
    step: Step,
    /// Set once the Pods have had time to start. An earlier trial would have no ready Pods to compare with.
    is_settled: bool,
    /// Since when a switch waits for Pods that are not ready, which may just have been replaced.
    unready_since: Option<Time>,
    /// A failure to prepare that will be retried. It is not stored.
    setback: Option<Failure>,
    tries: u32,
    prepare_retry: Backoff,
    kept: Option<Vec<Version>>,
    written: Option<Report>,
    /// The report that is being written, and since when.
    syncing: Option<(Report, Time)>,
    /// No report is written until then.
    quiet_until: Option<Time>,
    sync_retry: Backoff,
}

impl Updater {
    /// Takes the starter's first status.
    pub fn new(now: Time, status: Status, out: &mut Vec<Out>) -> Self {
        let mut step = Step::Idle;
        if status.trial.is_some() {
            step = Step::Trying { linked_since: None, healthy_since: None };
            out.push(Out::Send(Message::Waiting(no_contact())));
        }
        Self {
            status,
            started: now,
            asked: None,
            step,
            is_settled: false,
            unready_since: None,
            setback: None,
            tries: 0,
            prepare_retry: PREPARE_RETRY,
            kept: None,
            written: None,
            syncing: None,
            quiet_until: None,
            sync_retry: SYNC_RETRY,
        }
    }

    /// Returns the starter's last status.
    pub fn status(&self) -> &Status {
        &self.status
    }

    /// Returns what the Node should show.
    pub fn report(&self) -> Report {
        let Status { installed, record, trial, .. } = &self.status;
        let target = trial.as_ref().map(|trial| &trial.binary.version).or(self.wanted().map(|wanted| &wanted.version));
        let previous = record.previous.as_ref().map(|binary| &binary.version);
        Report {
            version: self.status.version().clone(),
            installed: installed.clone(),
            previous: previous.or(record.current.as_ref().map(|_| installed)).cloned(),
            unable: None,
            phase: match self.step {
                _ if target.is_none() => Phase::Idle,
                Step::Idle | Step::Paused(_) | Step::Preparing => Phase::Downloading,
                Step::Staged => Phase::Staged,
                Step::Confirming(_) | Step::Trying { .. } | Step::Handed => Phase::Trial,
            },
            target: target.cloned(),
            failure: self.setback.as_ref().or(record.failure.as_ref()).cloned(),
            restarted: record.restarted.clone(),
            keys: Vec::new(),
        }
    }

    /// Returns the request, unless it is fulfilled or has failed for good.
    fn wanted(&self) -> Option<&Request> {
        let request = self.asked.as_ref()?.request.as_ref()?;
        let failure = self.status.record.failure.as_ref();
        let has_failed = failure.is_some_and(|failure| failure.ends(&request.version, request.attempt));
        (request.version != *self.status.version() && !has_failed).then_some(request)
    }

    /// Returns whether a request leads back to an older version that the node has.
    fn is_return(&self, Request { version, .. }: &Request) -> bool {
        let is_stored = self.status.record.binaries().any(|binary| binary.version == *version);
        version < self.status.version() && (is_stored || *version == self.status.installed)
    }

    fn crash_shown_until(&self) -> Option<Time> {
        let failure = self.status.record.failure.as_ref();
        failure.filter(|it| it.retrying && it.version == *self.status.version()).map(|_| self.started + CRASH_SHOWN_MS)
    }

    /// Returns whether the running version has been allowed newer formats than the starter has stored.
    fn must_finalize(&self) -> bool {
        let request = self.asked.as_ref().and_then(|asked| asked.request.as_ref());
        let record = &self.status.record;
        let is_final = |binary: &&Binary| request.is_some_and(|it| it.is_final && it.version == binary.version);
        record.current.as_ref().filter(is_final).is_some_and(|binary| binary.data_level > record.data_level)
    }

    fn new_restart(&self, asked: &Asked) -> Option<String> {
        let token = printable(&asked.restart, RESTART_BYTES_MAX);
        (!token.is_empty() && token != self.status.record.restarted).then_some(token)
    }

    fn hand_over(&mut self, message: Message, out: &mut Vec<Out>) {
        self.step = Step::Handed;
        out.push(Out::Send(message));
    }

    fn pause(&mut self, now: Time) {
        self.step = Step::Paused(now + self.prepare_retry.next_delay_ms());
    }

    fn handle_asked(&mut self, asked: Asked) {
        let old = self.asked.take().and_then(|old| old.request);
        let both = old.as_ref().zip(asked.request.as_ref());
        let is_same = both.is_some_and(|(a, b)| a.version == b.version && a.attempt == b.attempt);
        if !is_same {
            (self.setback, self.tries, self.prepare_retry, self.kept) = (None, 0, PREPARE_RETRY, None);
        }
        match self.step {
            Step::Paused(_) | Step::Preparing if !is_same => self.step = Step::Idle,
            // It is prepared again, because Pods may have come since.
            Step::Staged | Step::Confirming(_) if old != asked.request => self.step = Step::Idle,
            _ => {}
        }
        self.asked = Some(asked);
    }

    fn handle_prepared(&mut self, now: Time, result: Result<Binary, Problem>, out: &mut Vec<Out>) {
        let (Step::Preparing, Some(request)) = (&self.step, self.wanted().cloned()) else { return };
        let is_return = self.is_return(&request);
        (self.setback, self.unready_since) = (None, None);
        match result {
            Ok(binary) => self.step = if request.may_switch { Step::Confirming(binary) } else { Step::Staged },
            Err(Problem { reason, message }) => {
                let failure = Failure::new(request.version, request.attempt, reason, &message, "");
                // A download resumes, so a link may fail any number of times. An undo downloads nothing.
                self.tries += u32::from(reason != Reason::Download && !is_return);
                if matches!(reason, Reason::Download | Reason::Disk | Reason::Code) && self.tries < TRIES_MAX {
                    self.setback = Some(Failure { retrying: true, ..failure });
                    self.pause(now);
                } else {
                    self.status.record.failure = Some(failure.clone());
                    self.step = Step::Idle;
                    out.push(Out::Send(Message::Failed(failure)));
                }
            }
        }
    }

    fn handle_synced(&mut self, now: Time, contact: Option<Contact>, out: &mut Vec<Out>) {
        let Some((report, sent)) = self.syncing.take() else { return };
        let contact = contact.map(Contact::without_tenants);
        let is_current = report == self.report();
        self.written = contact.is_some().then_some(report);
        match (&self.step, contact) {
            (Step::Handed, _) => {}
            (Step::Trying { .. }, contact) => {
                self.quiet_until = Some(now + POLL_MS);
                self.judge(now, contact, out);
            }
            (_, None) => self.quiet_until = Some(now + self.sync_retry.next_delay_ms()),
            (_, Some(mut contact)) => {
                contact.time = contact.time + now.ms_since(sent);
                if contact.pods.is_some() {
                    self.sync_retry.reset();
                }
                if let Some(token) = self.new_restart(&contact.asked) {
                    self.hand_over(Message::Restart(token), out);
                } else if is_current {
                    self.follow(now, contact, out);
                    self.quiet_until = self.is_polling().then(|| now + self.sync_retry.next_delay_ms());
                }
            }
        }
    }

    /// Acts on the response to the current report, outside a trial.
    fn follow(&mut self, now: Time, mut contact: Contact, out: &mut Vec<Out>) {
        let Some(request) = self.wanted().cloned() else { return };
        let has_waited = now.ms_since(self.started) >= request.trial_ms() / 3;
        // A version whose links do not work must still be undone.
        if has_waited && self.is_return(&request) {
            contact.pods.get_or_insert_default();
        }
        self.is_settled |= contact.pods.as_ref().is_some_and(|pods| has_waited || pods.iter().all(|pod| pod.ready));
        let Step::Confirming(binary) = &self.step else { return };
        match contact.pods {
            _ if !request.permits(contact.time) => self.step = Step::Staged,
            Some(pods) if contact.asked.request.as_ref() == Some(&request) => {
                let may_wait = !self.is_return(&request) && pods.iter().any(|pod| !pod.ready);
                if may_wait && now < *self.unready_since.get_or_insert(now) + request.trial_ms() / 3 {
                    return;
                }
                let pods = pods.into_iter().filter(|pod| pod.ready).map(|pod| pod.uid).collect();
                let trial = Trial { binary: binary.clone(), limit_ms: request.trial_ms(), pods };
                self.hand_over(Message::Switch(trial), out);
            }
            _ => self.pause(now),
        }
    }

    /// Commits this agent's trial, or tells the starter what is missing.
    fn judge(&mut self, now: Time, contact: Option<Contact>, out: &mut Vec<Out>) {
        let (Step::Trying { linked_since, healthy_since }, Some(trial)) = (&mut self.step, &self.status.trial) else {
            return;
        };
        let request = contact.as_ref().and_then(|contact| contact.asked.request.as_ref());
        if request.is_some_and(|request| request.version == *self.status.version()) {
            return self.hand_over(Message::Cancel, out);
        }
        let Some(pods) = contact.and_then(|contact| contact.pods) else {
            (*linked_since, *healthy_since) = (None, None);
            return out.push(Out::Send(Message::Waiting(no_contact())));
        };
        let linked_ms = now.ms_since(*linked_since.get_or_insert(now));
        // If a Pod is gone, any other may be its replacement, which comes only after its grace period.
        let was_ready = |pod: &&Pod| trial.pods.binary_search(&pod.uid).is_ok();
        let is_replaced = pods.iter().filter(was_ready).count() < trial.pods.len();
        let is_awaited = pods.len() < trial.pods.len() && linked_ms < trial.limit_ms / 2;
        let mut missing = pods.iter().filter(|pod| !pod.ready && (is_replaced || was_ready(pod)));
        if let Some(first) = missing.next() {
            *healthy_since = None;
            // Pods may need a control node to start, so a short contact proves nothing against the version.
            let reason = if linked_ms >= trial.limit_ms / 2 { Reason::PodsNotReady } else { Reason::NoContact };
            let count = 1 + missing.count();
            let all = pods.len();
            let message = format!("{count} of {all} Pods did not become ready again, such as `{}`", first.name);
            out.push(Out::Send(Message::Waiting(Problem { reason, message })));
        } else if now.ms_since(*healthy_since.get_or_insert(now)) >= (trial.limit_ms / 10).min(HEALTHY_MAX_MS)
            && !is_awaited
        {
            self.hand_over(Message::Commit, out);
        }
    }

    /// Returns whether a decision waits for a control node's response.
    fn is_polling(&self) -> bool {
        matches!(self.step, Step::Trying { .. } | Step::Confirming(_))
            || (!self.is_settled && self.wanted().is_some())
            || self.asked.as_ref().is_some_and(|asked| self.new_restart(asked).is_some())
    }

    fn prune(&mut self, out: &mut Vec<Out>) {
        let stored = self.status.record.binaries().map(|binary| &binary.version);
        let keep: Vec<Version> = stored.chain(self.wanted().map(|wanted| &wanted.version)).cloned().collect();
        if self.kept.as_ref() != Some(&keep) {
            self.kept = Some(keep.clone());
            out.push(Out::Keep(keep));
        }
    }

    fn begin(&mut self, now: Time, request: Request, out: &mut Vec<Out>) {
        let Status { installed, record, .. } = &self.status;
        let is_retry = record.failure.as_ref().is_some_and(|last| last.retrying && last.version == request.version);
        let retry_at = self.started + request.trial_ms() / 3 * u64::from(record.tries);
        self.step = Step::Preparing;
        if request.version < *installed {
            let message = format!("it is older than the installed binary, {installed}");
            self.handle_prepared(now, Err(Problem { reason: Reason::Downgrade, message }), out);
        } else if is_retry && now < retry_at {
            self.step = Step::Paused(retry_at);
        } else {
            out.push(Out::Prepare(request));
        }
    }

    fn advance(&mut self, now: Time, out: &mut Vec<Out>) {
        self.quiet_until.take_if(|until| *until <= now);
        if self.crash_shown_until().is_some_and(|until| until <= now) {
            self.status.record.failure = None;
        }
        // A version whose watch does not work could not be updated again, so it must not commit either.
        if self.asked.is_none() || matches!(self.step, Step::Handed) {
            return;
        }
        if matches!(self.step, Step::Paused(until) if until <= now) {
            self.step = Step::Idle;
        }
        if matches!(self.step, Step::Idle) {
            self.prune(out);
            if let Some(request) = self.wanted().filter(|_| self.is_settled) {
                self.begin(now, request.clone(), out);
            } else if self.must_finalize() {
                out.push(Out::Send(Message::Finalize));
                self.pause(now);
            }
        }
        let report = self.report();
        let is_due = self.is_polling() || self.written.as_ref() != Some(&report);
        if is_due && self.syncing.is_none() && self.quiet_until.is_none() {
            self.syncing = Some((report.clone(), now));
            out.push(Out::Sync(report));
        }
    }
}

fn no_contact() -> Problem {
    Problem::new(Reason::NoContact, "the agent had no lasting contact with a control node")
}

impl Machine for Updater {
    type In = In;
    type Out = Out;

    fn handle(&mut self, now: Time, input: In, out: &mut Vec<Out>) {
        match input {
            In::Asked(asked) => self.handle_asked(asked),
            // The pause bounds the writes if another machine has this node's name.
            In::ReportLost => (self.written, self.quiet_until) = (None, self.quiet_until.or(Some(now + POLL_MS))),
            In::Starter(status) => {
                self.step = if status.stop { Step::Handed } else { Step::Idle };
                if !status.stop && status.record.failure.as_ref().is_some_and(|failure| failure.retrying) {
                    self.pause(now);
                }
                (self.status, self.quiet_until) = (status, None);
            }
            In::Prepared(result) => self.handle_prepared(now, result, out),
            In::Synced(contact) => self.handle_synced(now, contact, out),
        }
        self.advance(now, out);
    }

    fn next_wake(&self) -> Option<Time> {
        let paused = if let Step::Paused(until) = self.step { Some(until) } else { None };
        paused.into_iter().chain(self.quiet_until).chain(self.crash_shown_until()).min()
    }

    fn wake(&mut self, now: Time, out: &mut Vec<Out>) {
        self.advance(now, out);
    }
}
