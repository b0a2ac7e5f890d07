//! The agent's process: the driver of the updater, with one Pod and the defect of its release.

use super::device::{self, Device, GRACE_MS};
use super::releases::{ARCH, Defect, Release};
use super::{Checked, Context, control};
use crate::Bug;
use dhow_fleet::update::updater::{Contact, In, Out, Pod, Updater};
use dhow_fleet::update::{Binary, Message, Problem, Status, starter};
use dhow_fleet::{Phase, Reason, Report, Request};
use dhow_types::{Machine as _, Time};

/// The longest start of an agent, and then of its Pod.
const START_MS: u64 = 400;
const REQUEST_TIMEOUT_MS: u64 = 10_000;
const DOWNLOAD_MS: u64 = 8_000;

#[derive(Debug)]
pub(super) enum Event {
    Started,
    Status(Box<Status>),
    /// A message reaches the starter.
    Message(Box<Message>),
    Synced(Option<Box<Contact>>),
    /// The preparation with this number ends.
    Prepared(u64, Box<Request>),
    Hang,
    LoseContact,
    Exit(u8),
}

pub(super) struct Agent {
    pub(super) release: Release,
    pub(super) status: Status,
    pub(super) is_hung: bool,
    pub(super) can_connect: bool,
    /// The start and the limit of its trial, until the commit.
    pub(super) trial: Option<(Time, u64)>,
    /// `None` while the agent starts, stops or hangs.
    pub(super) updater: Option<Updater>,
    pod_ready_at: Time,
    preparation: u64,
    /// True if an earlier process has overwritten the report.
    is_report_lost: bool,
}

impl Agent {
    pub(super) fn next_wake(&self) -> Option<Time> {
        self.updater.as_ref()?.next_wake()
    }
}

impl Device {
    pub(super) fn spawn(&mut self, release: Release, status: Status, cx: &mut Context) {
        self.process += 1;
        let started = cx.within(START_MS, self.agent_event(Event::Started));
        // These strike before or just after the first contact.
        let soon = cx.now + cx.rng.below(2 * START_MS);
        let end = match release.defect {
            Some(Defect::Exits) => Some((soon, Event::Exit(1))),
            Some(Defect::Hangs) => Some((soon, Event::Hang)),
            Some(Defect::CrashesLater) => Some((soon + cx.late_ms, Event::Exit(1))),
            Some(Defect::LosesContact) => Some((soon + cx.late_ms, Event::LoseContact)),
            _ => None,
        };
        if let Some((time, event)) = end {
            cx.at(time, self.agent_event(event));
        }
        self.agent = Some(Agent {
            trial: status.trial.as_ref().map(|trial| (cx.now, trial.limit_ms)),
            can_connect: self.can_connect(&release),
            release,
            status,
            is_hung: false,
            updater: None,
            pod_ready_at: started + cx.rng.below(START_MS),
            preparation: 0,
            is_report_lost: false,
        });
    }

    fn agent_event(&self, event: Event) -> super::Event {
        self.event(device::Event::Agent(self.process, event))
    }

    /// Sends an event between the starter and the agent, which keeps their order.
    pub(super) fn pipe(&self, event: Event, cx: &mut Context) {
        cx.at(cx.now + 5, self.agent_event(event));
    }

    pub(super) fn is_connected(&self, cx: &Context) -> bool {
        let connects = |agent: &Agent| agent.updater.is_some() && agent.can_connect;
        cx.now >= self.cut_until && self.agent.as_ref().is_some_and(connects)
    }

    pub(super) fn step_agent(&mut self, event: Event, cx: &mut Context) -> Checked {
        let Some(agent) = &mut self.agent else { return Ok(()) };
        match event {
            Event::Exit(code) => {
                self.check_trial_length(cx)?;
                self.agent = None;
                self.drive_starter(Some(starter::In::Exited { code, log: "the last line".to_owned() }), cx)?;
            }
            Event::Message(message) => self.drive_starter(Some(starter::In::Message(*message)), cx)?,
            _ if agent.is_hung || agent.status.stop => {}
            Event::Hang => (agent.is_hung, agent.updater) = (true, None),
            Event::LoseContact => {
                agent.can_connect = false;
                self.lost.get_or_insert((cx.now, cx.now));
            }
            Event::Started => {
                let mut actions = Vec::new();
                agent.updater = Some(Updater::new(cx.now, agent.status.clone(), &mut actions));
                self.write_data(cx)?;
                cx.send(self.event(device::Event::Watch));
                self.perform(actions, cx);
            }
            Event::Status(status) if status.stop => {
                (agent.status, agent.updater) = (*status, None);
                cx.within(GRACE_MS, self.agent_event(Event::Exit(0)));
            }
            Event::Status(status) => {
                (agent.status, agent.trial) = ((*status).clone(), None);
                self.write_data(cx)?;
                self.drive_updater(Some(In::Starter(*status)), cx);
            }
            Event::Synced(contact) => {
                let contact = contact.filter(|_| cx.now >= self.cut_until && agent.can_connect);
                self.drive_updater(Some(In::Synced(contact.map(|contact| *contact))), cx);
            }
            Event::Prepared(number, request) if number == agent.preparation => {
                let result = self.prepare(&request, cx);
                self.drive_updater(Some(In::Prepared(result)), cx);
            }
            Event::Prepared(..) => {}
        }
        Ok(())
    }

    /// Writes the newest format that the starter allows.
    fn write_data(&mut self, cx: &Context) -> Checked {
        let Some(Agent { release, status, .. }) = &self.agent else { return Ok(()) };
        let allowed = if cx.bug == Bug::EarlyFormat { u32::MAX } else { status.record.data_level };
        self.disk.data_level = self.disk.data_level.max(release.data_level.min(allowed));
        self.check_format(cx)
    }

    pub(super) fn watch(&mut self, cx: &mut Context) {
        if self.is_connected(cx) {
            self.drive_updater(Some(In::Asked(self.node.asked.clone())), cx);
            if self.agent.as_mut().is_some_and(|agent| std::mem::take(&mut agent.is_report_lost)) {
                self.drive_updater(Some(In::ReportLost), cx);
            }
        }
    }

    /// Gives the updater an input, or wakes it.
    pub(super) fn drive_updater(&mut self, input: Option<In>, cx: &mut Context) {
        let Some(Agent { updater: Some(updater), .. }) = &mut self.agent else { return };
        let mut actions = Vec::new();
        match input {
            Some(input) => updater.handle(cx.now, input, &mut actions),
            None => updater.wake(cx.now, &mut actions),
        }
        self.perform(actions, cx);
    }

    /// Performs the updater's actions. A fault can strike before each.
    fn perform(&mut self, actions: Vec<Out>, cx: &mut Context) {
        for action in actions {
            let (true, Some(agent)) = (self.survives(cx), &mut self.agent) else { return };
            agent.preparation += u64::from(matches!(action, Out::Keep(_) | Out::Prepare(_)));
            let number = agent.preparation;
            match action {
                Out::Keep(versions) => self.disk.binaries.retain(|stored| versions.contains(stored)),
                Out::Prepare(request) => {
                    cx.within(DOWNLOAD_MS, self.agent_event(Event::Prepared(number, Box::new(request))));
                }
                Out::Sync(report) if self.is_connected(cx) && cx.now >= cx.leaderless_until => {
                    cx.send(self.event(device::Event::Report(self.process, Box::new(report))));
                }
                Out::Sync(_) => {
                    cx.within(REQUEST_TIMEOUT_MS, self.agent_event(Event::Synced(None)));
                }
                Out::Send(message) => self.pipe(Event::Message(Box::new(message)), cx),
            }
        }
    }

    fn prepare(&mut self, request: &Request, cx: &Context) -> Result<Binary, Problem> {
        let status = &self.agent.as_ref().expect("a running agent prepares").status;
        let release = cx.releases.get(&request.version);
        if request.version != status.installed && !self.disk.binaries.contains(&request.version) {
            if cx.now < self.cut_until {
                return Err(Problem::new(Reason::Download, "the registry is unreachable"));
            }
            if release.defect == Some(Defect::WrongSignature) && cx.bug != Bug::UncheckedSignature {
                return Err(Problem::new(Reason::Signature, "no key matches"));
            }
            if cx.now < self.disk.full_until {
                return Err(Problem::new(Reason::Disk, "the disk is full"));
            }
            self.disk.binaries.push(request.version.clone());
        }
        release.describe().check(&request.version, ARCH, status)?;
        Ok(release.binary(request.attempt))
    }

    /// Stores a report in the Node, and responds.
    pub(super) fn serve_report(&mut self, process: u64, mut report: Report, cx: &mut Context) -> Checked {
        if cx.bug == Bug::TrialReportedAsDone && report.phase == Phase::Trial {
            (report.version, report.phase) = (report.target.take().unwrap_or(report.version), Phase::Idle);
        }
        if self.node.report.as_ref() != Some(&report) {
            self.check_failure(&report, cx)?;
            self.node.report = Some(report);
            control::notify(cx);
        }
        let Some(agent) = &mut self.agent else { return Ok(()) };
        if process == self.process {
            let runs = agent.release.defect != Some(Defect::BreaksPods) || cx.bug == Bug::StaleReadiness;
            let uid = self.pod.uid.to_string();
            let is_replaced = agent.status.trial.as_ref().is_some_and(|trial| !trial.pods.contains(&uid));
            let ready = (runs && cx.now >= agent.pod_ready_at.max(self.pod.ready_at))
                || (is_replaced && cx.bug == Bug::IgnoredReplacement);
            let pods = Some(vec![Pod { uid, name: String::new(), ready }]);
            let contact = Contact { asked: self.node.asked.clone(), time: cx.now, pods };
            cx.send(self.agent_event(Event::Synced(Some(Box::new(contact)))));
        } else {
            agent.is_report_lost = true;
            // The driver compares the Node with its last write only after the response to that write.
            cx.at(cx.now + REQUEST_TIMEOUT_MS, self.event(device::Event::Watch));
        }
        Ok(())
    }
}
