//! The state of one container, and its recovery from the stored status.

use std::sync::Arc;

use dhow_health::phrase::Phrase;
use dhow_runtime_contract::PullPolicy;
use dhow_types::{Time, Uid};
use serde::Serialize;

use crate::backoff::Backoff;
use crate::code::QuickCode;
use crate::ephemeral::is_ephemeral;
use crate::k8s::{Container, ContainerRestartRule, ContainerStateTerminated, ContainerStatus, Pod};
use crate::message::ProbeKind;
use crate::pod::clients::ClientDoubt;
use crate::pod::health::ContainerProblem;
use crate::pod::resize::UnappliedResize;
use crate::pod::stuck::StuckAttempt;
use crate::probe::ProbeRun;
use crate::status::RESTARTING;
use crate::status::form::whole_seconds;

/// The action of a rule for restarts that is about all containers of the pod.
const RESTART_ALL: &str = "RestartAllContainers";

/// How a container takes part in its pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ContainerRole {
    /// Runs to its end before the next one starts.
    Init,
    /// An init container that keeps running (`restartPolicy: Always`).
    Sidecar,
    /// An ordinary container.
    Main,
    /// One that was added while the pod ran, and is started once.
    Ephemeral,
}

/// What an end that nobody saw is called, and the code that it gets.
pub(crate) const LOST: &str = "ContainerStatusUnknown";
const CODE_KILLED: i32 = 137;

/// The end of one attempt of a container, as a status shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Terminated {
    pub(crate) exit_code: i32,
    pub(crate) reason: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) message: String,
    #[serde(serialize_with = "whole_seconds")]
    pub(crate) started_at: Time,
    #[serde(serialize_with = "whole_seconds")]
    pub(crate) finished_at: Time,
    #[serde(rename = "containerID")]
    pub(crate) container_id: String,
}

#[derive(Clone, Debug)]
pub(crate) enum ContainerStep {
    /// To be started, not before `until`.
    Idle { until: Option<Time> },
    /// Its image is being fetched.
    Pulling,
    /// It is being started. Its program may run already, for instantiation may be the program's own code.
    Starting { halt: Halt },
    /// It runs, and does not count as running until its `postStart` hook has succeeded.
    PostStart { since: Time, halt: Halt },
    /// It runs.
    Running { since: Time, halt: Halt },
    /// It ended and will not be started again.
    Ended(Terminated),
}

/// How far the end of a container has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Halt {
    /// It is not to end.
    No,
    /// Its `preStop` hook is under way. Its grace period ends at `ends`.
    PreStop { ends: Time },
    /// It is to end when its turn has come. Its grace period ends at `ends`.
    Turn { ends: Time },
    /// It was told to end within so much time.
    Told { grace_ms: u64 },
}

/// What `state.waiting` says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WaitingReason {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

/// One container of a pod.
#[derive(Clone, Debug)]
pub(crate) struct ContainerRun {
    pub(crate) name: Arc<str>,
    pub(crate) part: ContainerRole,
    pub(crate) index: usize,
    pub(crate) step: ContainerStep,
    pub(crate) waiting: WaitingReason,
    /// When `ErrImagePull` becomes `ImagePullBackOff`.
    pub(crate) pull_turns: Option<Time>,
    /// The latest attempt that was started; the next one is one more.
    pub(crate) attempt: Option<u32>,
    /// How the attempt before ended.
    pub(crate) last: Option<Terminated>,
    /// The image's name in the pod when the container was started.
    pub(crate) image: String,
    pub(crate) image_id: String,
    pub(crate) crash: Backoff,
    pub(crate) pull: Backoff,
    pub(crate) probes: Vec<ProbeRun>,
    /// How it does badly; also from one attempt to the next.
    pub(crate) troubles: Vec<ContainerProblem>,
    /// The last attempt that lacked optimized code.
    pub(crate) quick_code: Option<Box<(u32, QuickCode)>>,
    /// The last attempt that was stuck, unless it has gone on.
    pub(crate) stuck: Option<Box<StuckAttempt>>,
    /// The folders outside volumes in which this or an earlier attempt has written files.
    pub(crate) unsaved_folders: Option<Box<str>>,
    /// Likewise, the built-in stores.
    pub(crate) unsaved_stores: Option<Box<str>>,
    /// Start again whatever the restart policy says: its image was changed, or its resources.
    pub(crate) renewed: bool,
    /// It runs with other resources than its pod has by now.
    pub(crate) misfit: Option<Box<UnappliedResize>>,
    /// It has let those after it begin. A sidecar that starts again later holds nobody back.
    pub(crate) passed: bool,
    /// The time since which it has been ready and is not being stopped.
    pub(crate) serving_since: Option<Time>,
    /// The declared ports on which its last attempt has listened.
    pub(crate) listened: Vec<OpenedPort>,
    /// A declared port on which a client was refused while the container still had time to open it.
    pub(crate) awaited_port: Option<u16>,
    pub(crate) doubt: Option<Box<ClientDoubt>>,
}

/// A port on which an attempt has listened, whether or not it still does.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpenedPort {
    pub(crate) attempt: u32,
    pub(crate) port: u16,
    /// The time at which that became known.
    pub(crate) since: Time,
}

impl ContainerRun {
    pub(crate) fn new(name: &str, part: ContainerRole, index: usize, waiting: &'static str) -> Self {
        Self {
            name: name.into(),
            part,
            index,
            step: ContainerStep::Idle { until: None },
            waiting: WaitingReason { reason: waiting, message: String::new() },
            pull_turns: None,
            serving_since: None,
            listened: Vec::new(),
            awaited_port: None,
            doubt: None,
            attempt: None,
            last: None,
            image: String::new(),
            image_id: String::new(),
            crash: Backoff::containers(),
            pull: Backoff::containers(),
            probes: Vec::new(),
            troubles: Vec::new(),
            quick_code: None,
            stuck: None,
            unsaved_folders: None,
            unsaved_stores: None,
            renewed: false,
            misfit: None,
            passed: false,
        }
    }

    /// Its part of the pod's spec.
    pub(crate) fn spec<'a>(&self, pod: &'a Pod) -> Option<&'a Container> {
        let spec = pod.spec.as_ref()?;
        let list = match self.part {
            // They stand behind the ordinary ones, see `ephemeral`.
            ContainerRole::Main | ContainerRole::Ephemeral => Some(&spec.containers),
            ContainerRole::Init | ContainerRole::Sidecar => spec.init_containers.as_ref(),
        };
        list?.get(self.index)
    }

    pub(crate) fn next_attempt(&self) -> u32 {
        self.attempt.map_or(0, |n| n.saturating_add(1))
    }

    pub(crate) fn running(&self) -> bool {
        matches!(self.step, ContainerStep::Running { .. })
    }

    pub(crate) fn verdict(&self, kind: ProbeKind) -> Option<bool> {
        self.probes.iter().find(|p| p.kind == kind).map(|p| p.verdict == Some(true))
    }

    /// Whether it runs and its startup probe, if any, succeeded.
    pub(crate) fn started(&self) -> bool {
        self.running() && self.verdict(ProbeKind::Startup) != Some(false)
    }

    /// It is not started again: how it ended last is how it ended.
    pub(crate) fn give_up(&mut self) {
        if matches!(self.step, ContainerStep::Idle { .. })
            && let Some(end) = self.last.take()
        {
            self.step = ContainerStep::Ended(end);
        }
    }

    /// It has never run, and never will, in a pod that is over. The words are those of a kubelet. Gives whether this is news.
    pub(crate) fn never_ran(&mut self, now: Time) -> bool {
        let idle = matches!(self.step, ContainerStep::Idle { .. });
        if idle {
            self.step = ContainerStep::Ended(Terminated {
                exit_code: CODE_KILLED,
                reason: LOST.to_owned(),
                message: "The container could not be located when the pod was terminated".to_owned(),
                started_at: now,
                finished_at: now,
                container_id: String::new(),
            });
        }
        idle
    }

    /// Whether it may get traffic; for an init container, whether it did its work.
    pub(crate) fn ready(&self) -> bool {
        match self.part {
            ContainerRole::Init => matches!(&self.step, ContainerStep::Ended(end) if end.exit_code == 0),
            ContainerRole::Ephemeral => false,
            ContainerRole::Sidecar | ContainerRole::Main => {
                self.started() && self.verdict(ProbeKind::Readiness) != Some(false)
            }
        }
    }

    /// Whether the containers after this init container may go on.
    pub(crate) fn initialized(&self) -> bool {
        match self.part {
            ContainerRole::Init => self.ready(),
            ContainerRole::Sidecar => self.started() || matches!(self.step, ContainerStep::Ended(_)),
            ContainerRole::Main | ContainerRole::Ephemeral => true,
        }
    }

    /// Whether an operation or a run of it is under way.
    pub(crate) fn busy(&self) -> bool {
        matches!(self.step, ContainerStep::Pulling | ContainerStep::Starting { .. }) || self.exists()
    }

    /// Whether its instance exists.
    pub(crate) fn exists(&self) -> bool {
        matches!(self.step, ContainerStep::PostStart { .. } | ContainerStep::Running { .. })
    }

    /// How far its end has come, if its instance exists or is being made.
    pub(crate) fn halt_mut(&mut self) -> Option<&mut Halt> {
        match &mut self.step {
            ContainerStep::Starting { halt }
            | ContainerStep::PostStart { halt, .. }
            | ContainerStep::Running { halt, .. } => Some(halt),
            ContainerStep::Idle { .. } | ContainerStep::Pulling | ContainerStep::Ended(_) => None,
        }
    }

    /// Whether later containers must wait for it: a container with a `postStart` hook starts before they do.
    pub(crate) fn blocks_later_containers(&self, pod: &Pod) -> bool {
        let hook = self.spec(pod).and_then(|spec| spec.lifecycle.as_ref()?.post_start.as_ref()).is_some();
        let before = matches!(
            self.step,
            ContainerStep::Idle { until: None }
                | ContainerStep::Pulling
                | ContainerStep::Starting { .. }
                | ContainerStep::PostStart { halt: Halt::No, .. }
        );
        hook && before
    }

    /// Whether it is started again after an end with this code: a rule of its own says so, or its own policy decides, or
    /// its pod's.
    pub(crate) fn restarts(&self, pod: &Pod, exit_code: i32) -> bool {
        let Some((of_pod, own)) = pod.spec.as_ref().zip(self.spec(pod)) else { return false };
        match self.part {
            ContainerRole::Sidecar => true,
            ContainerRole::Ephemeral => false,
            // It has done its work.
            ContainerRole::Init if exit_code == 0 => false,
            ContainerRole::Init | ContainerRole::Main => {
                let policy = own.restart_policy.as_deref().or(of_pod.restart_policy.as_deref());
                self.action(pod, exit_code) == Some("Restart")
                    || match policy {
                        Some("Never") => false,
                        Some("OnFailure") => exit_code != 0,
                        _ => true,
                    }
            }
        }
    }

    /// Whether its end with this code takes all containers of its pod along, so that the pod begins anew.
    pub(crate) fn restarts_all(&self, pod: &Pod, exit_code: i32) -> bool {
        self.action(pod, exit_code) == Some(RESTART_ALL)
    }

    /// What the first of its rules says that is about ends with this code.
    fn action<'a>(&self, pod: &'a Pod, exit_code: i32) -> Option<&'a str> {
        // An init container that ended well has done its work.
        let own = self.spec(pod).filter(|_| self.part != ContainerRole::Init || exit_code != 0)?;
        let mut rules = own.restart_policy_rules.iter().flatten();
        rules.find(|rule| names(rule, exit_code)).map(|rule| rule.action.as_str())
    }

    /// Whether it has a rule that takes all containers along.
    pub(crate) fn may_restart_all(&self, pod: &Pod) -> bool {
        let rules = self.spec(pod).and_then(|own| own.restart_policy_rules.as_ref());
        rules.into_iter().flatten().any(|rule| rule.action == RESTART_ALL)
    }

    pub(crate) fn field(&self) -> String {
        let list = match self.part {
            ContainerRole::Main => "containers",
            ContainerRole::Init | ContainerRole::Sidecar => "initContainers",
            ContainerRole::Ephemeral => "ephemeralContainers",
        };
        format!("spec.{list}{{{}}}", self.name)
    }
}

/// Whether a rule is about ends with this code.
fn names(rule: &ContainerRestartRule, exit_code: i32) -> bool {
    rule.exit_codes.as_ref().is_some_and(|codes| {
        let among = codes.values.iter().flatten().any(|code| *code == exit_code);
        among == (codes.operator == "In")
    })
}

/// The containers of a pod, as its stored status left them: what ended for good stays so, what ran is to run anew.
pub(crate) fn adopt(now: Time, pod: &Pod) -> Vec<ContainerRun> {
    let Some(spec) = &pod.spec else { return Vec::new() };
    let has_inits = spec.init_containers.as_ref().is_some_and(|list| !list.is_empty());
    let waiting = if has_inits { "PodInitializing" } else { "ContainerCreating" };
    let inits = spec.init_containers.iter().flatten().enumerate().map(|(index, c)| {
        let part =
            if c.restart_policy.as_deref() == Some("Always") { ContainerRole::Sidecar } else { ContainerRole::Init };
        ContainerRun::new(&c.name, part, index, waiting)
    });
    let mains = spec.containers.iter().enumerate();
    let mains = mains.map(|(index, c)| match is_ephemeral(pod, &c.name) {
        true => ContainerRun::new(&c.name, ContainerRole::Ephemeral, index, "ContainerCreating"),
        false => ContainerRun::new(&c.name, ContainerRole::Main, index, waiting),
    });
    // Exactly as many: a list that grows begins with room for four, and most pods have one container.
    let mut containers = Vec::with_capacity(spec.init_containers.iter().flatten().count() + spec.containers.len());
    containers.extend(inits.chain(mains));
    adopt_stored(now, pod, containers)
}

/// The ephemeral containers that were added to a pod of which `known` are known.
pub(crate) fn added(pod: &Pod, known: &[ContainerRun]) -> Vec<ContainerRun> {
    let containers = pod.spec.iter().flat_map(|spec| spec.containers.iter().enumerate());
    let new = containers.filter(|(_, c)| is_ephemeral(pod, &c.name) && !known.iter().any(|k| *k.name == *c.name));
    new.map(|(index, c)| ContainerRun::new(&c.name, ContainerRole::Ephemeral, index, "ContainerCreating")).collect()
}

fn adopt_stored(now: Time, pod: &Pod, mut containers: Vec<ContainerRun>) -> Vec<ContainerRun> {
    let Some(status) = &pod.status else { return containers };
    let stored = |c: &ContainerRun| -> Option<&ContainerStatus> {
        let list = match c.part {
            ContainerRole::Main => &status.container_statuses,
            ContainerRole::Init | ContainerRole::Sidecar => &status.init_container_statuses,
            ContainerRole::Ephemeral => &status.ephemeral_container_statuses,
        };
        list.iter().flatten().find(|s| *s.name == *c.name)
    };
    // All were to be started again when the agent was stopped.
    let anew = status.conditions.iter().flatten().any(|c| c.type_ == RESTARTING && c.status == "True");
    for container in &mut containers {
        let Some(stored) = stored(container) else { continue };
        container.last = stored.last_state.as_ref().and_then(|s| s.terminated.as_deref()).map(terminated);
        let had_run = stored.restart_count > 0 || stored.container_id.is_some() || container.last.is_some();
        container.attempt = had_run.then(|| u32::try_from(stored.restart_count).unwrap_or(0));
        let state = stored.state.as_ref();
        let lost = state.and_then(|s| s.running.as_ref()).map(|running| Terminated {
            exit_code: CODE_KILLED,
            reason: LOST.to_owned(),
            message: format!("The {} while the container ran.", Phrase::AgentStopped),
            started_at: running.started_at.map_or(now, |t| t.0),
            finished_at: now,
            container_id: stored.container_id.clone().unwrap_or_default(),
        });
        let ended = || state.and_then(|s| s.terminated.as_deref()).map(terminated);
        if let Some(end) = lost.or_else(ended) {
            let stays = match container.part {
                ContainerRole::Main => !anew && !container.restarts(pod, end.exit_code),
                ContainerRole::Ephemeral => true,
                // They run again, as after the start of a machine.
                ContainerRole::Init | ContainerRole::Sidecar => false,
            };
            if stays {
                container.step = ContainerStep::Ended(end);
            } else {
                container.last = Some(end);
            }
        }
        if matches!(container.step, ContainerStep::Ended(_)) {
            container.image.clone_from(&stored.image);
            container.image_id.clone_from(&stored.image_id);
        }
    }
    containers
}

fn terminated(stored: &ContainerStateTerminated) -> Terminated {
    Terminated {
        exit_code: stored.exit_code,
        reason: stored.reason.clone().unwrap_or_default(),
        message: stored.message.clone().unwrap_or_default(),
        started_at: stored.started_at.map_or(Time::from_ms(0), |t| t.0),
        finished_at: stored.finished_at.map_or(Time::from_ms(0), |t| t.0),
        container_id: stored.container_id.clone().unwrap_or_default(),
    }
}

/// `containerID` of an attempt.
pub(crate) fn container_id(uid: &Uid, name: &str, attempt: u32) -> String {
    format!("dhow://{uid}/{name}/{attempt}")
}

pub(crate) fn pull_policy(policy: Option<&str>, image: &str) -> PullPolicy {
    match policy {
        Some("Always") => PullPolicy::Always,
        Some("Never") => PullPolicy::Never,
        Some(_) => PullPolicy::IfNotPresent,
        // The API server fills this in; an object that slipped past it is treated alike.
        None if image.ends_with(":latest") => PullPolicy::Always,
        None => PullPolicy::IfNotPresent,
    }
}

/// A length of time as Go prints it: `0s`, `980ms`, `10s`, `1m20s`, `5m0s`.
pub(crate) fn short_duration(ms: u64) -> String {
    match (ms / 60_000, ms % 60_000) {
        (0, ms @ 1..1000) => format!("{ms}ms"),
        (0, ms) if ms % 1000 == 0 => format!("{}s", ms / 1000),
        (0, ms) => format!("{}.{:03}s", ms / 1000, ms % 1000),
        (minutes, ms) => format!("{minutes}m{}s", ms / 1000),
    }
}
