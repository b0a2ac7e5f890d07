//! Restarts a whole Pod in place when a container's restart rule requires it (`RestartAllContainers`).
//!
//! All containers are killed, without hooks and in no particular order. Once all have exited, they start as in a new
//! Pod: init containers first, including those that had completed. The address and volumes are kept. Ephemeral
//! containers stay in the Pod but are not restarted.

use dhow_types::Time;

use super::PodRun;
use crate::container::{ContainerRole, ContainerStep};
use crate::message::{EventKind, Out};
use crate::status::RESTARTING;

impl PodRun {
    /// Whether the end of a container with this code is the end of all, for now.
    pub(super) fn restarts_all_containers(&mut self, at: usize, exit_code: i32, now: Time, out: &mut Vec<Out>) -> bool {
        if !self.restarting && self.containers[at].restarts_all(&self.pod, exit_code) {
            self.restarting = true;
            self.conditions.begin(now, RESTARTING);
            let name = &self.containers[at].name;
            let message = format!("Container {name} exited with {exit_code}, all containers will be restarted");
            self.event(now, Some(at), EventKind::Normal, "RestartingAllContainers", message, out);
        }
        self.restarting
    }

    /// Ends what still runs of a pod that is to begin anew, and begins once nothing does; `false` until then.
    pub(super) fn restart_when_stopped(&mut self, now: Time, out: &mut Vec<Out>) -> bool {
        if !self.restarting {
            return true;
        }
        self.halt_all(0, now, out);
        if self.busy() {
            return false;
        }
        (self.restarting, self.initialized) = (false, false);
        for at in 0..self.containers.len() {
            self.containers[at].passed = false;
            if let ContainerStep::Ended(end) = self.containers[at].step.clone()
                && self.containers[at].part != ContainerRole::Ephemeral
            {
                self.start_again(at, end, now, out);
            }
        }
        self.report.touch(now);
        true
    }
}
