//! Plays events against a deployment, each on a thread of its own, while the clients use it.

use anyhow::{Context as _, bail, ensure};
use dhow_testing::Process;
use parking_lot::{Condvar, Mutex};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{Scope, ScopedJoinHandle};
use std::time::{Duration, Instant};

use super::event::{Action, Event, Length, UplinkFault};
use super::expectation::{Client, RECOVERY};
use super::host::{Host, SERVERS};
use super::journal::Journal;
use super::judge::{Judge, NO_ALERT_AFTER, QUIET_AFTER, Rule, STATUS_INTERVAL};
use super::operator::Operator;
use super::plan::Random;
use super::setup::poll;
use super::testbed::Testbed;
use super::writes::{Difference, Store, Writes};

const TICK: Duration = Duration::from_millis(250);
const REFILL: Duration = Duration::from_secs(2);

/// The time that forwarded messages get to arrive, after service has returned.
const DELIVERY: Duration = Duration::from_secs(30);

/// The state that is saved after a violation.
const DUMPS: [(&str, &str); 3] = [
    ("status.txt", "dhow status"),
    ("objects.yaml", "dhow get nodes,pods,deployments,daemonsets,statefulsets,cronjobs,pvc,pv,agentupdates -A -o yaml"),
    ("events.txt", "dhow get events -A"),
];

pub(super) struct Trial<'a> {
    pub(super) testbed: Testbed,
    pub(super) journal: &'a Journal<'a>,
    pub(super) judge: Mutex<Judge>,
    pub(super) writes: BTreeMap<Store, Writes>,
    pub(super) operator: Mutex<Operator>,
    /// The texts of the events between each two checks.
    pub(super) rounds: Mutex<Vec<Vec<String>>>,
    pub(super) lost: Mutex<usize>,
    /// The number of faults that last, without those that the operator causes and those `until check`.
    pub(super) faults: AtomicUsize,
    /// Ends the faults that last `until check`.
    is_round_over: AtomicBool,
    prometheus: Mutex<Option<Process>>,
    /// The number of violations in the journal.
    noted: Mutex<usize>,
    /// Set when the run ends, with the error that has ended it early.
    ended: (Mutex<Option<anyhow::Result<()>>>, Condvar),
}

impl<'a> Trial<'a> {
    pub(super) fn new(testbed: Testbed, journal: &'a Journal<'a>) -> Self {
        Self {
            judge: Mutex::new(Judge::new(testbed.clients())),
            writes: testbed.stores().map(|store| (store, Writes::default())).collect(),
            operator: Mutex::new(Operator::new(&testbed)),
            rounds: Mutex::new(vec![Vec::new()]),
            lost: Mutex::new(0),
            faults: AtomicUsize::new(0),
            is_round_over: AtomicBool::new(false),
            prometheus: Mutex::new(None),
            noted: Mutex::new(0),
            ended: Default::default(),
            testbed,
            journal,
        }
    }

    /// Installs the deployment and plays the events, whose last one must be a check. An error means that the run could
    /// not go on; violations are the judge's.
    pub(super) fn play(&self, events: impl Iterator<Item = Event>) -> anyhow::Result<()> {
        std::thread::scope(|scope| {
            // Also ends the other threads after a panic.
            let _guard = EndOnDrop(self);
            scope.spawn(|| self.end_on_error(self.tend()));
            let played = self.open(scope).context("installing the deployment");
            self.end(played.and_then(|()| self.play_events(scope, events)));
        });
        for host in self.testbed.hosts() {
            let log = self.testbed.machine(host).log();
            let panic: Vec<&str> = log.lines().skip_while(|line| !line.contains("panicked at")).take(2).collect();
            if !panic.is_empty() {
                self.judge.lock().report(Rule::Serving, format!("panic {host}"), panic.join(" "));
            }
        }
        self.note_violations();
        self.ended.0.lock().replace(Ok(())).unwrap_or(Ok(()))
    }

    fn open<'s>(&'s self, scope: &'s Scope<'s, '_>) -> anyhow::Result<()> {
        self.install()?;
        for client in self.testbed.clients() {
            scope.spawn(move || self.serve(client));
        }
        for &shop in self.testbed.shops.iter().filter(|_| self.testbed.has_gateways()) {
            scope.spawn(move || self.publish(shop));
        }
        let unserved = self.wait_for_service(self.journal.now(), Some(2 * RECOVERY))?;
        ensure!(unserved.is_empty(), "{}", self.describe(&unserved));
        // Until a gateway had subscribed, the broker kept nothing for it.
        self.testbed.shops.iter().for_each(|shop| self.writes[&Store::Readings(*shop)].give_up(None));
        self.judge.lock().start(self.journal.now());
        scope.spawn(|| self.read_status());
        *self.prometheus.lock() = Some(poll(RECOVERY, || self.testbed.start_prometheus())?);
        scope.spawn(|| self.end_on_error(self.read_alerts()));
        self.journal.note("every client is served");
        Ok(())
    }

    fn play_events<'s>(&'s self, scope: &'s Scope<'s, '_>, events: impl Iterator<Item = Event>) -> anyhow::Result<()> {
        let [mut running, mut staying]: [Vec<ScopedJoinHandle<()>>; 2] = Default::default();
        for event in events {
            self.sleep(event.delay)?;
            if !matches!(event.action, Action::Check | Action::Quiet) {
                self.rounds.lock().last_mut().expect("a round has begun").push(event.text.clone());
                let threads = if event.length == Length::UntilCheck { &mut staying } else { &mut running };
                threads.push(scope.spawn(move || self.end_on_error(self.play_event(&event).context(event.text))));
                // Events without a delay still begin in the order of the list.
                self.sleep(TICK)?;
                continue;
            }
            ensure!(running.drain(..).all(|thread| thread.join().is_ok()), "an event has panicked");
            self.is_round_over.store(true, Ordering::Relaxed);
            ensure!(staying.drain(..).all(|thread| thread.join().is_ok()), "an event has panicked");
            self.is_round_over.store(false, Ordering::Relaxed);
            self.finish_rollouts()?;
            self.check()?;
            if event.action == Action::Quiet {
                self.journal.note("quiet");
                self.sleep(QUIET_AFTER + 4 * STATUS_INTERVAL)?;
                if !self.testbed.critical_alerts()?.is_empty() {
                    self.sleep(NO_ALERT_AFTER.saturating_sub(QUIET_AFTER))?;
                }
                self.check()?;
            }
        }
        Ok(())
    }

    fn play_event(&self, event: &Event) -> anyhow::Result<()> {
        if event.action.is_operation() {
            let mut operator = self.operator.lock();
            self.journal.note(&event.text);
            if let Err(error) = self.during(&event.action, || self.operate(&mut operator, event)) {
                self.sleep(Duration::ZERO)?;
                self.judge.lock().report(Rule::Serving, format!("operator {}", event.text), format!("{error:#}"));
            }
        } else {
            self.journal.note(&event.text);
            let count = usize::from(event.length != Length::UntilCheck);
            self.faults.fetch_add(count, Ordering::Relaxed);
            self.during(&event.action, || self.disturb(event))?;
            self.faults.fetch_sub(count, Ordering::Relaxed);
        }
        self.journal.note(&format!("  ended: {}", event.text));
        Ok(())
    }

    /// Tells the judge that an action takes place while `work` runs.
    pub(super) fn during<T>(&self, action: &Action, work: impl FnOnce() -> T) -> T {
        let id = self.judge.lock().begin(self.journal.now(), action.clone());
        let result = work();
        self.judge.lock().end(self.journal.now(), id);
        result
    }

    fn disturb(&self, event: &Event) -> anyhow::Result<()> {
        let begin = self.journal.now();
        if let Action::FullClaim { shop } = event.action {
            // The file also takes the room that a journal gives back. Another event can make the claim unreachable.
            let end = begin + event.length.fixed().unwrap_or(REFILL);
            while self.journal.now() < end {
                let _filled = self.testbed.call_book(shop, "fill", "");
                self.sleep(REFILL)?;
            }
            self.hold(event.length, begin)?;
            if let Err(error) = poll(3 * RECOVERY, || self.testbed.call_book(shop, "free", "")) {
                self.judge.lock().report(
                    Rule::Serving,
                    Client::ReplicatedSales(shop),
                    format!("freeing the claim: {error:#}"),
                );
            }
            return Ok(());
        }
        let fault = self.testbed.inject(&event.action)?;
        fault.details.iter().for_each(|detail| self.journal.note(&format!("  {detail}")));
        match (&event.action, event.length) {
            (Action::FullDisk { target }, _) if SERVERS.into_iter().any(|server| target.includes(server)) => {
                self.testbed.write_ballast();
            }
            (&Action::Uplink { shop, fault: UplinkFault::Flapping }, Length::Fixed(length)) => {
                let mut random = Random(length.as_secs());
                while self.journal.now() < begin + length {
                    let [up, down] = [(); 2].map(|()| Duration::from_secs(random.pick(&[1, 3, 8])));
                    self.sleep(up)?;
                    let outage = self.testbed.inject(&Action::Uplink { shop, fault: UplinkFault::Down })?;
                    self.sleep(down).and_then(|()| outage.heal())?;
                }
            }
            _ => {}
        }
        self.hold(event.length, begin).and_then(|()| fault.heal())
    }

    /// Waits for the end of an event that has begun at this time.
    pub(super) fn hold(&self, length: Length, begin: Duration) -> anyhow::Result<()> {
        match length {
            Length::Fixed(length) => self.sleep((begin + length).saturating_sub(self.journal.now())),
            // The judge reports a client that is not served.
            Length::UntilServed => self.wait_for_service(self.journal.now(), Some(RECOVERY)).map(drop),
            Length::UntilCheck => {
                while !self.is_round_over.load(Ordering::Relaxed) {
                    self.sleep(TICK)?;
                }
                Ok(())
            }
        }
    }

    /// Waits until service has returned, if necessary by a visit, and applies the rule "kept".
    fn check(&self) -> anyhow::Result<()> {
        let unserved = self.wait_for_service(self.journal.now(), None)?;
        if !unserved.is_empty() {
            self.report_unserved(&unserved);
            self.visit(&unserved)?;
            self.rejoin(&self.wait_for_service(self.journal.now(), Some(RECOVERY / 2))?)?;
            let unserved = self.wait_for_service(self.journal.now(), Some(RECOVERY))?;
            ensure!(unserved.is_empty(), "even a visit has not helped: {}", self.describe(&unserved));
        }
        if let Err(error) = poll(RECOVERY / 2, || self.check_control_nodes()) {
            self.judge.lock().report(Rule::Serving, "control-nodes", format!("{error:#}"));
        }
        if let Err(error) = poll(RECOVERY / 2, || self.testbed.check_exports()) {
            self.judge.lock().report(Rule::Honest, "exports", format!("{error:#}"));
        }
        self.judge.lock().clear(self.journal.now());
        let now = Instant::now();
        self.writes.keys().try_for_each(|store| self.check_store(*store, now))?;
        self.note_violations();
        self.journal
            .note(&format!("checked {} confirmed writes", self.writes.values().map(Writes::count).sum::<usize>()));
        self.judge.lock().next_round();
        self.rounds.lock().push(Vec::new());
        Ok(())
    }

    fn report_unserved(&self, clients: &[Client]) {
        let mut judge = self.judge.lock();
        for &client in clients {
            let error = judge.last_error(client).to_owned();
            judge.report(Rule::Serving, client, format!("service has not returned: {error}"));
            if let Client::Management(device) = client {
                judge.report(
                    Rule::Contained,
                    format!("visit {device}"),
                    format!("only a visit can bring it back: {error}"),
                );
            }
        }
    }

    /// Returns the clients that have not been served since a time, when the limit is reached or the judge gives up.
    pub(super) fn wait_for_service(&self, since: Duration, limit: Option<Duration>) -> anyhow::Result<Vec<Client>> {
        loop {
            let (judge, now) = (self.judge.lock(), self.journal.now());
            let unserved = judge.unserved(now, since);
            if unserved.is_empty()
                || limit.map_or_else(|| judge.has_given_up(now, since, &unserved), |it| since + it <= now)
            {
                return Ok(unserved);
            }
            drop(judge);
            self.sleep(TICK)?;
        }
    }

    /// Only forwarded messages may take time to appear. Any other store's first answer counts.
    fn check_store(&self, store: Store, before: Instant) -> anyhow::Result<()> {
        let writes = &self.writes[&store];
        let compared = loop {
            let compared =
                self.read(store).map(|copies| copies.iter().map(|it| writes.compare(before, it)).collect::<Vec<_>>());
            let is_final = |differences: &Vec<Difference>| {
                !matches!(store, Store::Readings(_)) || differences.iter().all(|it| it.lost.is_empty())
            };
            if compared.as_ref().is_ok_and(is_final) || before.elapsed() >= DELIVERY {
                break compared;
            }
            self.sleep(4 * TICK)?;
        };
        let mut judge = self.judge.lock();
        let differences = compared.unwrap_or_else(|error| {
            judge.report(Rule::Kept, format!("unreadable {store}"), format!("{error:#}"));
            Vec::new()
        });
        *self.lost.lock() += differences.iter().map(|it| it.lost.len()).max().unwrap_or(0);
        for difference in differences {
            difference.faults().for_each(|(kind, text)| judge.report(Rule::Kept, format!("{kind} {store}"), text));
            writes.accept(&difference);
        }
        Ok(())
    }

    /// Supervises the machines and prints new violations, until the run ends.
    fn tend(&self) -> anyhow::Result<()> {
        let mut has_late_version = false;
        while self.sleep(TICK).is_ok() {
            has_late_version |= self.judge.lock().is_during(|action| matches!(action, Action::UpdateAgents { .. }));
            for host in self.testbed.hosts() {
                self.tend_machine(host, has_late_version && host.shop().is_some())?;
            }
            self.note_violations();
        }
        Ok(())
    }

    fn tend_machine(&self, host: Host, has_late_version: bool) -> anyhow::Result<()> {
        if let Some(exit) =
            self.testbed.machine(host).tend(has_late_version).with_context(|| format!("tending {host}"))?
        {
            self.journal.record(&format!("  {host} has exited: {exit}"));
            self.judge.lock().exit(self.journal.now(), host, exit);
        }
        Ok(())
    }

    fn note_violations(&self) {
        let mut noted = self.noted.lock();
        let new = self.judge.lock().violations[*noted..].to_vec();
        *noted += new.len();
        new.iter().for_each(|violation| self.journal.note(&format!("  BROKEN {violation}")));
    }

    /// Saves the cluster's objects next to the logs.
    pub(super) fn dump(&self, name: &str) {
        for (file, line) in DUMPS {
            let text = self.testbed.api.run(line).map_or_else(|error| format!("{error:#}"), |printed| printed.output);
            // The verdict matters more than a missing dump.
            let _saved = std::fs::write(self.testbed.dir.join(format!("{name}-{file}")), text);
        }
    }

    fn describe(&self, clients: &[Client]) -> String {
        let judge = self.judge.lock();
        clients.iter().map(|client| format!("{client}: {}", judge.last_error(*client))).collect::<Vec<_>>().join("; ")
    }

    /// Sleeps, but fails as soon as the run has ended.
    pub(super) fn sleep(&self, time: Duration) -> anyhow::Result<()> {
        let (ended, changed) = &self.ended;
        let mut ended = ended.lock();
        changed.wait_while_for(&mut ended, |ended| ended.is_none(), time);
        if ended.is_some() { bail!("the run has ended") } else { Ok(()) }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.ended.0.lock().is_some()
    }

    fn end_on_error(&self, outcome: anyhow::Result<()>) {
        if outcome.is_err() {
            self.end(outcome);
        }
    }

    /// The first outcome counts.
    fn end(&self, outcome: anyhow::Result<()>) {
        self.ended.0.lock().get_or_insert(outcome);
        self.ended.1.notify_all();
    }
}

struct EndOnDrop<'a, 'b>(&'a Trial<'b>);

impl Drop for EndOnDrop<'_, '_> {
    fn drop(&mut self) {
        self.0.end(Ok(()));
    }
}
