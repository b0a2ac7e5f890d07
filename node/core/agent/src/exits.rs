//! Records of how containers ended. The agent saves one at every exit, because it may stop before the API server has
//! the status. Without it, the next agent would run a completed container again, or report it as lost.

use dhow_health::phrase::Phrase;
use dhow_runtime_contract::{Exit, ExitReason};
use dhow_types::Uid;
use serde::{Deserialize, Serialize};

use crate::ContainerRef;
use crate::container::{ContainerRole, ContainerRun, ContainerStep, container_id};
use crate::ephemeral::is_ephemeral;
use crate::k8s::{ContainerState, ContainerStateTerminated, ContainerStatus, Pod, Timestamp};
use crate::pod::{CODE_TOLD_TO_END, PodRun};

/// The exit of a container that ended while the agent was stopping. A program that exits cleanly when it is told to stop
/// has not completed its work, so this is never a success.
///
/// Rollouts in waves look for [`Phrase::AgentStopped`] in the message, to tell this from a crash or a failed probe.
pub fn interrupted(exit: Exit) -> Exit {
    if exit.code != 0 {
        let message = format!("{}\nThe {}.", exit.message, Phrase::AgentStopped).trim_start().to_owned();
        return Exit { message, ..exit };
    }
    let message = format!("The container exited with code 0 when the {}.", Phrase::AgentStopped);
    Exit { code: CODE_TOLD_TO_END, reason: ExitReason::Error, message, ..exit }
}

/// The exit of a container whose Pod is suspended. For the same reason, it is never a success.
pub fn suspended(exit: Exit) -> Exit {
    if exit.code == 0 { Exit { code: CODE_TOLD_TO_END, reason: ExitReason::Error, ..exit } } else { exit }
}

/// Marks the init containers of an adopted Pod as completed if all of them last succeeded. Sidecars start as usual.
pub(crate) fn keep_init_results(run: &mut PodRun) {
    let is_init = |container: &ContainerRun| container.part == ContainerRole::Init;
    if run.inits().any(|init| is_init(init) && init.last.as_ref().is_none_or(|end| end.exit_code != 0)) {
        return;
    }
    let statuses = run.pod.status.as_ref().and_then(|status| status.init_container_statuses.as_ref());
    for init in run.containers.iter_mut().filter(|container| is_init(container)) {
        let stored = statuses.into_iter().flatten().find(|stored| *stored.name == *init.name);
        if let (Some(stored), Some(end)) = (stored, init.last.take()) {
            init.step = ContainerStep::Ended(end);
            init.image.clone_from(&stored.image);
            init.image_id.clone_from(&stored.image_id);
        }
    }
}

/// The end of one attempt of a container.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SavedExit {
    pub uid: Uid,
    container: String,
    attempt: u32,
    terminated: ContainerStateTerminated,
}

impl SavedExit {
    pub fn new(at: &ContainerRef, attempt: u32, exit: &Exit) -> Self {
        let terminated = ContainerStateTerminated {
            exit_code: exit.code,
            container_id: Some(container_id(&at.uid, &at.container, attempt)),
            reason: Some(exit.reason.as_str().to_owned()),
            message: Some(exit.message.clone()),
            started_at: Some(Timestamp(exit.started_at)),
            finished_at: Some(Timestamp(exit.finished_at)),
        };
        Self { uid: at.uid.clone(), container: at.container.to_string(), attempt, terminated }
    }

    /// Returns how long the attempt ran.
    pub fn run_ms(&self) -> Option<u64> {
        Some(self.terminated.finished_at.as_ref()?.0.ms_since(self.terminated.started_at.as_ref()?.0))
    }

    /// Puts this exit into a Pod's status, unless the status knows of it or of a later attempt.
    pub fn apply_to(self, pod: &mut Pod) {
        let Some(spec) = &pod.spec else { return };
        let is_init = spec.init_containers.iter().flatten().any(|init| init.name == self.container);
        let all = spec.containers.iter().chain(spec.init_containers.iter().flatten());
        let Some(own) = all.into_iter().find(|container| container.name == self.container) else { return };
        let image = own.image.clone().unwrap_or_default();
        let is_ephemeral = is_ephemeral(pod, &self.container);
        let status = pod.status.get_or_insert_default();
        let list = match (is_init, is_ephemeral) {
            (true, _) => status.init_container_statuses.get_or_insert_default(),
            (_, true) => status.ephemeral_container_statuses.get_or_insert_default(),
            _ => status.container_statuses.get_or_insert_default(),
        };
        let at = list.iter().position(|stored| stored.name == self.container).unwrap_or_else(|| {
            list.push(ContainerStatus { name: self.container.clone(), image, ..ContainerStatus::default() });
            list.len() - 1
        });
        let stored = &mut list[at];
        let attempt = i32::try_from(self.attempt).unwrap_or(i32::MAX);
        let mut ends = stored.state.iter().chain(&stored.last_state).filter_map(|state| state.terminated.as_ref());
        if stored.restart_count > attempt || ends.any(|end| end.container_id == self.terminated.container_id) {
            return;
        }
        stored.restart_count = attempt;
        stored.container_id.clone_from(&self.terminated.container_id);
        stored.state =
            Some(ContainerState { terminated: Some(Box::new(self.terminated)), ..ContainerState::default() });
    }
}
