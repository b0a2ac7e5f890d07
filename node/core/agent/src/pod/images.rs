//! Image pulls of a container, and their retries.

use dhow_health::phrase::Phrase;
use dhow_types::Time;

use super::PodRun;
use crate::container::{ContainerStep, Halt, WaitingReason, pull_policy, short_duration};
use crate::message::{ContainerRef, EventKind, Out, PullFault, PulledImage};

/// How long `ErrImagePull` is shown before it becomes `ImagePullBackOff`.
const ERR_IMAGE_PULL_SHOWN_MS: u64 = 2_000;
const ERR_IMAGE_PULL: &str = "ErrImagePull";
const UNSIGNED: &str = "SignatureValidationFailed";

/// How long the status may omit that a container waits for the compiler. Small programs run before that, and need one
/// write instead of two.
const COMPILING_WRITE_MS: u64 = 300;

impl PodRun {
    pub(super) fn begin_pull(&mut self, at: usize, out: &mut Vec<Out>) {
        let pod = self.pod.clone();
        let Some(spec) = self.containers[at].spec(&pod) else { return };
        let image = spec.image.clone().unwrap_or_default();
        let policy = pull_policy(spec.image_pull_policy.as_deref(), &image);
        let container = &mut self.containers[at];
        container.step = ContainerStep::Pulling;
        container.image.clone_from(&image);
        container.pull_turns = None;
        out.push(Out::Pull { at: self.container_ref(at), image, policy });
    }

    /// `ErrImagePull → ImagePullBackOff`, a little after the failure.
    pub(super) fn turn_into_backoff(&mut self, at: usize, now: Time, out: &mut Vec<Out>) {
        let Some(turns) = self.containers[at].pull_turns else { return };
        if !self.due(Some(turns), now) {
            return;
        }
        let container = &mut self.containers[at];
        container.pull_turns = None;
        let image = &container.image;
        let back_off = format!("Back-off pulling image \"{image}\"");
        let message = format!("{back_off}: {}: {}", container.waiting.reason, container.waiting.message);
        container.waiting = WaitingReason { reason: "ImagePullBackOff", message };
        self.event(now, Some(at), EventKind::Normal, "BackOff", back_off, out);
        self.event(now, Some(at), EventKind::Warning, "Failed", "Error: ImagePullBackOff".to_owned(), out);
        self.report.touch(now);
    }

    /// A registry is asked.
    pub(super) fn pull_began(&mut self, now: Time, at: &ContainerRef, out: &mut Vec<Out>) {
        let Some(at) = self.find(at, |step| matches!(step, ContainerStep::Pulling)) else { return };
        let image = &self.containers[at].image;
        self.event(now, Some(at), EventKind::Normal, "Pulling", format!("Pulling image \"{image}\""), out);
    }

    pub(super) fn pulled(&mut self, now: Time, at: &ContainerRef, image: &PulledImage, out: &mut Vec<Out>) {
        let Some(at) = self.find(at, |step| matches!(step, ContainerStep::Pulling)) else { return };
        let container = &mut self.containers[at];
        container.image_id.clone_from(&image.image_id);
        container.pull.reset();
        let name = container.image.clone();
        let message = if image.already_present {
            format!("Container image \"{name}\" already present on machine")
        } else {
            let took = short_duration(image.took_ms);
            format!(
                "Successfully pulled image \"{name}\" in {took} ({took} including waiting). Image size: {} bytes.",
                image.size
            )
        };
        self.event(now, Some(at), EventKind::Normal, "Pulled", message, out);
        let pod = self.pod_to_start(at);
        let reference = self.container_ref(at);
        let container = &mut self.containers[at];
        container.step = ContainerStep::Starting { halt: Halt::No };
        out.push(Out::Start { at: reference, attempt: container.next_attempt(), pod });
    }

    pub(super) fn compile_queued(&mut self, now: Time, at: &ContainerRef, out: &mut Vec<Out>) {
        let Some(at) = self.find(at, |step| matches!(step, ContainerStep::Starting { .. })) else { return };
        let message =
            format!("Image \"{}\" is {} behind other programs", self.containers[at].image, Phrase::CompileQueued);
        self.wait_for_compiler(now, at, "CompileQueued", message, out);
    }

    pub(super) fn compile_began(&mut self, now: Time, at: &ContainerRef, out: &mut Vec<Out>) {
        let Some(at) = self.find(at, |step| matches!(step, ContainerStep::Starting { .. })) else { return };
        let message = format!("{} \"{}\"", Phrase::Compiling, self.containers[at].image);
        self.wait_for_compiler(now, at, "Compiling", message, out);
    }

    /// Reports a stage of the compile as an event and in the container's status.
    pub(super) fn wait_for_compiler(
        &mut self,
        now: Time,
        at: usize,
        event: &'static str,
        message: String,
        out: &mut Vec<Out>,
    ) {
        let waiting = &mut self.containers[at].waiting;
        // The reason of an earlier failure stays until this attempt has a result.
        if is_first_start(waiting) {
            waiting.message.clone_from(&message);
            self.report.touch_later(now + COMPILING_WRITE_MS);
        }
        self.event(now, Some(at), EventKind::Normal, event, message, out);
    }

    pub(super) fn compiled(
        &mut self,
        now: Time,
        at: &ContainerRef,
        (took_ms, is_optimized): (u64, bool),
        out: &mut Vec<Out>,
    ) {
        let Some(at) = self.find(at, |step| matches!(step, ContainerStep::Starting { .. })) else { return };
        let container = &mut self.containers[at];
        if is_first_start(&container.waiting) {
            container.waiting.message.clear();
        }
        let image = &container.image;
        let took = short_duration(took_ms);
        let later = if is_optimized { "" } else { "; optimized code follows in the background" };
        let message = format!("Successfully compiled image \"{image}\" in {took}{later}");
        self.event(now, Some(at), EventKind::Normal, "Compiled", message, out);
    }

    pub(super) fn pull_failed(&mut self, now: Time, at: &ContainerRef, fault: PullFault, out: &mut Vec<Out>) {
        let Some(at) = self.find(at, |step| matches!(step, ContainerStep::Pulling)) else { return };
        let image = self.containers[at].image.clone();
        let (reason, message, event) = match fault {
            PullFault::InvalidName(why) => {
                let message =
                    format!("Failed to apply default image tag \"{image}\": couldn't parse image name: {why}");
                ("InvalidImageName", message.clone(), ("InspectFailed", message))
            }
            PullFault::NotPresent => {
                let message = format!("Container image \"{image}\" is not present with pull policy of Never");
                ("ErrImageNeverPull", message.clone(), ("ErrImageNeverPull", message))
            }
            PullFault::Failed(why) => {
                let message = format!("Failed to pull image \"{image}\": {why}");
                (ERR_IMAGE_PULL, why, ("Failed", message))
            }
            PullFault::Unsigned(why) => {
                let message = format!("Failed to pull image \"{image}\": {why}");
                (UNSIGNED, why, ("Failed", message))
            }
        };
        self.event(now, Some(at), EventKind::Warning, event.0, event.1, out);
        self.event(now, Some(at), EventKind::Warning, "Failed", format!("Error: {reason}"), out);
        let container = &mut self.containers[at];
        container.step = ContainerStep::Idle { until: Some(now + container.pull.fail(now)) };
        container.pull_turns = matches!(reason, ERR_IMAGE_PULL | UNSIGNED).then_some(now + ERR_IMAGE_PULL_SHOWN_MS);
        container.waiting = WaitingReason { reason, message };
        self.report.touch(now);
    }
}

/// Whether a container waits without having failed before.
fn is_first_start(waiting: &WaitingReason) -> bool {
    matches!(waiting.reason, "ContainerCreating" | "PodInitializing")
}
