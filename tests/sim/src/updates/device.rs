//! A device: its disk, its Node object, and the driver of its starter.

use super::agent::{self, Agent};
use super::control::{self, OFFLINE_AFTER_MS};
use super::faults::Fault;
use super::releases::{Defect, Release};
use super::{Checked, Context, Slot};
use crate::Bug;
use dhow_fleet::update::starter::{In, Out, Starter};
use dhow_fleet::update::updater::Asked;
use dhow_fleet::update::{Binary, Message, Record, Status};
use dhow_fleet::{Report, Version};
use dhow_types::{Machine as _, Time};

/// The time that containers get to exit at a switch.
pub(super) const GRACE_MS: u64 = 2_000;

#[derive(Debug)]
pub(super) enum Event {
    Boot,
    StarterWake,
    AgentWake,
    /// An event of the agent's process with this number.
    Agent(u64, agent::Event),
    /// A report of that process reaches the API server, which may be after its end.
    Report(u64, Box<Report>),
    /// The watch delivers the Node, if the agent is connected.
    Watch,
    Fault(Fault),
}

/// What survives a power cut.
#[derive(Default)]
pub(super) struct Disk {
    pub(super) record: Record,
    pub(super) binaries: Vec<Version>,
    /// The newest format in the data directory.
    pub(super) data_level: u32,
    pub(super) full_until: Time,
}

/// What the control plane knows about a device.
#[derive(Default)]
pub(super) struct Node {
    pub(super) asked: Asked,
    pub(super) report: Option<Report>,
    pub(super) silent_since: Option<Time>,
}

#[derive(Default)]
pub(super) struct Device {
    pub(super) id: usize,
    pub(super) name: &'static str,
    pub(super) site: Option<&'static str>,
    pub(super) disk: Disk,
    pub(super) node: Node,
    pub(super) starter: Option<Starter>,
    pub(super) agent: Option<Agent>,
    /// The number of the last agent's process.
    pub(super) process: u64,
    pub(super) cut_until: Time,
    pub(super) pod: super::app::Pod,
    /// The versions with which the device has rebooted.
    booted: Vec<Version>,
    /// From the first late loss of contact to the last start of a working version after one.
    pub(super) lost: Option<(Time, Time)>,
    /// The tries of an update that faults may have cost.
    pub(super) setbacks: u32,
    starter_timer: Option<Slot>,
    agent_timer: Option<Slot>,
    offline_timer: Option<Slot>,
}

impl Device {
    pub(super) fn new(id: usize, name: &'static str, site: Option<&'static str>, cx: &mut Context) -> Self {
        let device = Self { id, name, site, ..Self::default() };
        cx.at(cx.now, device.event(Event::Boot));
        device
    }

    pub(super) fn event(&self, event: Event) -> super::Event {
        super::Event::Device(self.id, event)
    }

    /// Returns whether a new process of a release can reach a control node while the link is up.
    pub(super) fn can_connect(&self, release: &Release) -> bool {
        match release.defect {
            Some(Defect::FailsAfterReboot) => !self.booted.contains(&release.version),
            defect => defect != Some(Defect::CannotConnect),
        }
    }

    pub(super) fn step(&mut self, event: Event, cx: &mut Context) -> Checked {
        match event {
            Event::Boot => {
                self.booted.extend(self.disk.record.current.iter().map(|binary| binary.version.clone()));
                let installed = cx.releases.of(None).binary(0);
                self.starter = Some(Starter::new(cx.now, installed, self.disk.record.clone(), GRACE_MS));
            }
            Event::StarterWake => {
                self.starter_timer = None;
                // Of the agent's signs of life, only the last one before a deadline matters.
                if self.agent.as_ref().is_some_and(|agent| !agent.is_hung) {
                    self.drive_starter(Some(In::Message(Message::Alive)), cx)?;
                }
                if self.is_connected(cx) {
                    self.drive_starter(Some(In::Message(Message::Contact)), cx)?;
                }
                self.drive_starter(None, cx)?;
            }
            Event::AgentWake => {
                self.agent_timer = None;
                self.drive_updater(None, cx);
            }
            Event::Agent(process, event) if process == self.process => self.step_agent(event, cx)?,
            Event::Agent(..) => {}
            Event::Report(process, report) => self.serve_report(process, *report, cx)?,
            Event::Watch => self.watch(cx),
            Event::Fault(fault) => self.suffer(fault, cx),
        }
        self.update_timers(cx);
        Ok(())
    }

    fn update_timers(&mut self, cx: &mut Context) {
        let (wake, event) = (self.starter.as_ref().and_then(Starter::next_wake), self.event(Event::StarterWake));
        cx.set_timer(&mut self.starter_timer, wake, event);
        let (wake, event) = (self.agent.as_ref().and_then(Agent::next_wake), self.event(Event::AgentWake));
        cx.set_timer(&mut self.agent_timer, wake, event);
        if self.is_connected(cx) == self.node.silent_since.is_some() {
            if !self.node.is_online(cx.now) {
                control::notify(cx);
            }
            self.node.silent_since = (!self.is_connected(cx)).then_some(cx.now);
            let offline_at = self.node.silent_since.map(|since| since + OFFLINE_AFTER_MS);
            cx.set_timer(&mut self.offline_timer, offline_at, super::Event::Control(control::Event::Changed));
        }
    }

    /// Gives the starter an input, or wakes it. A fault can strike before and after each of its actions.
    pub(super) fn drive_starter(&mut self, input: Option<In>, cx: &mut Context) -> Checked {
        let Some(starter) = &mut self.starter else { return Ok(()) };
        let (mut actions, mut result) = (Vec::new(), None);
        match input {
            Some(input) => starter.handle(cx.now, input, &mut actions),
            None => starter.wake(cx.now, &mut actions),
        }
        for action in actions {
            if !self.survives(cx) {
                return Ok(());
            }
            cx.note(format_args!("  {action:?}"));
            result = self.act(action, cx)?.or(result);
        }
        if result.is_some() && self.survives(cx) { self.drive_starter(result, cx) } else { Ok(()) }
    }

    fn act(&mut self, action: Out, cx: &mut Context) -> Result<Option<In>, String> {
        match action {
            Out::Save(_) if cx.now < self.disk.full_until => {
                let result = if cx.bug == Bug::IgnoredFullDisk { Ok(()) } else { Err("the disk is full".to_owned()) };
                return Ok(Some(In::Saved(result)));
            }
            Out::Save(record) => {
                self.check_commit(&record, cx)?;
                cx.report.changes += usize::from(record.current != self.disk.record.current);
                self.disk.record = record;
                return Ok(Some(In::Saved(Ok(()))));
            }
            Out::Start(Some(binary), _) if !self.disk.binaries.contains(&binary.version) => {
                return Ok(Some(In::Corrupt));
            }
            Out::Start(binary, status) => self.start(binary, status, cx)?,
            Out::Probe(binary) => {
                let is_stored = binary.as_ref().is_none_or(|binary| self.disk.binaries.contains(&binary.version));
                let connects =
                    is_stored && cx.now >= self.cut_until && self.can_connect(cx.releases.of(binary.as_ref()));
                return Ok((connects && cx.bug != Bug::CommittedForGood).then_some(In::Reached));
            }
            Out::Send(status) => self.pipe(agent::Event::Status(Box::new(status)), cx),
            Out::Kill if cx.bug == Bug::UnkilledAgent => {}
            Out::Kill => self.pipe(agent::Event::Exit(137), cx),
            Out::Remove(version) => self.disk.binaries.retain(|stored| *stored != version),
            Out::Log(_) => cx.report.rollbacks += 1,
            // The service manager starts it again.
            Out::Exit(_) => self.reboot(2_000, cx),
        }
        Ok(None)
    }

    fn start(&mut self, binary: Option<Binary>, status: Status, cx: &mut Context) -> Checked {
        let release = cx.releases.of(binary.as_ref()).clone();
        self.check_start(&release)?;
        if cx.bug == Bug::ActivatedBeforeTrial {
            self.disk.record.current = binary;
        }
        if self.node.silent_since.is_some() {
            self.lost.iter_mut().for_each(|(_, until)| *until = cx.now);
        }
        self.spawn(release, status, cx);
        Ok(())
    }

    /// Ends both processes, and starts the starter again within `limit_ms`.
    pub(super) fn reboot(&mut self, limit_ms: u64, cx: &mut Context) {
        self.agent = None;
        if self.starter.take().is_some() {
            cx.within(limit_ms, self.event(Event::Boot));
        }
    }
}
