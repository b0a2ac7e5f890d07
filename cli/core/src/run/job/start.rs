//! Decides how long to wait for the Pod of a Job, and explains why it does not run.

use dhow_api::meta;
use serde_json::Value as Tree;
use std::time::Duration;

/// The time for an obstacle to go away, as when a quota is released or another Pod is preempted.
const BLOCKED_TIME_MAX: Duration = Duration::from_secs(30);

/// The time for a start without a known obstacle. A slow node may have to compile the toolbox first.
const START_TIME_MAX: Duration = Duration::from_secs(240);

/// The state of a wait for a Pod.
#[derive(Debug, Default)]
pub struct Wait {
    /// The current obstacle, and the time since which there has been one.
    blocked: Option<(String, Duration)>,
}

/// The next step of a wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The container runs.
    Running,
    /// The wait continues.
    Continue,
    /// The wait continues, and the user is told of this new obstacle.
    Tell(String),
    /// The Pod does not start, for this reason.
    GiveUp(String),
}

impl Wait {
    /// Takes the Pod, or null if there is none yet, and the events of the Pod, or else of the Job.
    pub fn observe(&mut self, elapsed: Duration, pod: &Tree, events: &[Tree]) -> Step {
        if let Some(why) = end_of(pod) {
            return Step::GiveUp(why);
        }
        if pod["status"]["containerStatuses"][0]["state"]["running"].is_object() {
            return Step::Running;
        }
        let previous = self.blocked.take();
        let obstacle = obstacle(pod, events);
        if elapsed > START_TIME_MAX {
            let silence = || format!("no node has started it in {} s", START_TIME_MAX.as_secs());
            return Step::GiveUp(obstacle.unwrap_or_else(silence));
        }
        let Some(why) = obstacle else { return Step::Continue };
        let since = previous.as_ref().map_or(elapsed, |(_, since)| *since);
        self.blocked = Some((why.clone(), since));
        match previous {
            _ if elapsed.saturating_sub(since) > BLOCKED_TIME_MAX => Step::GiveUp(why),
            // The messages of repeated attempts differ in the name of the Pod.
            Some(_) => Step::Continue,
            None => Step::Tell(why),
        }
    }
}

/// Returns the reason why a Pod has ended or is ending.
pub fn end_of(pod: &Tree) -> Option<String> {
    let explain = |status: &Tree| {
        let parts = [meta::text(status, "reason"), meta::text(status, "message")];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(": ")
    };
    let terminated = &pod["status"]["containerStatuses"][0]["state"]["terminated"];
    if !meta::text(pod, "status.reason").is_empty() && pod["status"]["phase"] == "Failed" {
        return Some(explain(&pod["status"]));
    }
    if let Some(disruption) = meta::condition(pod, "DisruptionTarget").filter(|it| it["status"] == "True") {
        return Some(explain(disruption));
    }
    if meta::is_deleting(pod) {
        return Some("it was deleted".to_owned());
    }
    terminated.is_object().then(|| format!("its container has ended: {}", explain(terminated)))
}

fn obstacle(pod: &Tree, events: &[Tree]) -> Option<String> {
    if let Some(unscheduled) = meta::condition(pod, "PodScheduled").filter(|it| it["status"] == "False") {
        return Some(meta::text(unscheduled, "message").to_owned());
    }
    let waiting = &pod["status"]["containerStatuses"][0]["state"]["waiting"];
    let reason = meta::text(waiting, "reason");
    if !matches!(reason, "" | "ContainerCreating" | "PodInitializing") {
        return Some(format!("{reason}: {}", meta::text(waiting, "message")));
    }
    // A warning that another event follows has been overcome.
    let latest = events.iter().max_by_key(|event| meta::resource_version(event).parse::<u64>().ok())?;
    (latest["type"] == "Warning").then(|| meta::text(latest, "message").to_owned())
}
