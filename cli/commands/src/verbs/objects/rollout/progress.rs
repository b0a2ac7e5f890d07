//! Decides from a workload's status whether its rollout is complete.

use anyhow::bail;
use dhow_api::{Tree, meta};
use dhow_fleet::waves::{Phase, Status, UNDONE};
use std::collections::BTreeSet;

/// Follows a rollout. If the release of a DaemonSet is complete from the start, it follows the changes of its devices'
/// settings instead. Those never hold up a release.
#[derive(Default)]
pub(super) struct Follower {
    has_seen_release: bool,
    /// The changes that have been seen under way.
    changes: BTreeSet<u64>,
}

impl Follower {
    /// Returns whether the rollout is complete, and the line that says how far it is.
    pub(super) fn see(&mut self, plural: &str, object: &Tree, name: &str) -> anyhow::Result<(bool, String)> {
        let release = of(plural, object, name)?;
        let Some(status) = Status::of(object) else { return Ok(release) };
        self.has_seen_release |= !release.0 && (status.phase != Phase::Complete || !status.record.is_stable());
        if self.has_seen_release {
            return Ok(release);
        }
        let mut pending = status.pending_edits.map(|_| "the settings of devices have changed".to_owned());
        let newest = status.changes.iter().rfind(|(_, change)| !change.is_earlier).map(|(number, _)| *number);
        for (number, change) in status.changes {
            let is_newest = newest == Some(number);
            let settled = change.updated + change.offline + change.failed + change.skipped.values().sum::<usize>();
            match change.phase {
                Phase::Waiting | Phase::Blocked | Phase::Paused if is_newest && settled < change.nodes => {
                    pending = Some(change.message);
                }
                Phase::Halted if is_newest || self.changes.contains(&number) => {
                    bail!("a change of daemonset \"{name}\" has halted: {}\nhint: see `dhow status`", change.message)
                }
                Phase::Progressing | Phase::Observing | Phase::AwaitingApproval => {
                    self.changes.insert(number);
                    pending = Some(change.message);
                }
                _ => {}
            }
        }
        Ok(pending
            .map_or(release, |why| (false, format!("Waiting for daemonset \"{name}\" rollout to finish: {why}..."))))
    }
}

/// Returns whether the rollout is complete, and the line that says how far it is.
fn of(plural: &str, object: &Tree, name: &str) -> anyhow::Result<(bool, String)> {
    if plural == "deployments" {
        return of_deployment(object, name);
    }
    let kind = plural.trim_end_matches('s');
    let number = |path: &str| meta::int(object, path).unwrap_or(0);
    if meta::text(object, "spec.updateStrategy.type") == "OnDelete" {
        bail!("{kind} \"{name}\" has no rollout: with the strategy OnDelete, a Pod is updated when you delete it");
    }
    let [wanted, updated, ready, all] = match plural {
        "daemonsets" => [
            "status.desiredNumberScheduled",
            "status.updatedNumberScheduled",
            "status.numberAvailable",
            "status.currentNumberScheduled",
        ],
        _ => ["spec.replicas", "status.updatedReplicas", "status.readyReplicas", "status.replicas"],
    }
    .map(number);
    let to_update = wanted - number("spec.updateStrategy.rollingUpdate.partition");
    // The undo of a configuration does not change the generation.
    let is_undone =
        Status::of(object).is_some_and(|it| meta::annotation(object, UNDONE) == Some(&it.record.attempt.to_string()));
    let pending = if is_undone || number("status.observedGeneration") < meta::generation(object) {
        "its controller has not seen the change yet".to_owned()
    } else if let Some(Status { phase, message, nodes, updated, offline, record, .. }) =
        Status::of(object).filter(is_decisive)
    {
        let is_stable = record.stable() == Some(record.revision.as_str());
        let done = updated + offline;
        match phase {
            Phase::Halted => {
                bail!("the rollout of {kind} \"{name}\" has halted: {message}\nhint: see `dhow fleet status`")
            }
            Phase::Complete => return Ok((true, format!("{kind} \"{name}\" successfully rolled out: {message}"))),
            Phase::Paused if is_stable && done >= nodes => {
                return Ok((true, format!("{kind} \"{name}\" successfully rolled out; further rollouts are paused")));
            }
            _ => message,
        }
    } else if updated < to_update {
        format!("{updated} of {to_update} Pods are updated")
    } else if ready < wanted {
        format!("{ready} of {wanted} Pods are ready")
    } else if all > wanted {
        format!("{} surplus Pods remain", all - wanted)
    } else {
        return Ok((true, format!("{kind} \"{name}\" successfully rolled out")));
    };
    Ok((false, format!("Waiting for {kind} \"{name}\" rollout to finish: {pending}...")))
}

/// Returns false if the waves are complete but online nodes lack a ready Pod, as in a new DaemonSet.
fn is_decisive(waves: &Status) -> bool {
    let left_out = waves.offline + waves.skipped.values().sum::<usize>();
    waves.phase != Phase::Complete || (waves.updated > 0 && waves.updated + left_out >= waves.nodes)
}

fn of_deployment(deployment: &Tree, name: &str) -> anyhow::Result<(bool, String)> {
    let number = |tree: &Tree| tree.as_i64().unwrap_or(0);
    let status = &deployment["status"];
    if number(&status["observedGeneration"]) < number(&deployment["metadata"]["generation"]) {
        return Ok((false, "Waiting for deployment spec update to be observed...".to_owned()));
    }
    let conditions = status["conditions"].as_array().into_iter().flatten();
    if conditions.clone().any(|condition| condition["reason"] == "ProgressDeadlineExceeded") {
        bail!("deployment \"{name}\" exceeded its progress deadline");
    }
    let wanted = deployment["spec"]["replicas"].as_i64().unwrap_or(1);
    let all = number(&status["replicas"]);
    let updated = number(&status["updatedReplicas"]);
    let available = number(&status["availableReplicas"]);
    let waiting = |what: String| Ok((false, format!("Waiting for deployment \"{name}\" rollout to finish: {what}...")));
    if updated < wanted {
        return waiting(format!("{updated} out of {wanted} new replicas have been updated"));
    }
    if all > updated {
        return waiting(format!("{} old replicas are pending termination", all - updated));
    }
    if available < updated {
        return waiting(format!("{available} of {updated} updated replicas are available"));
    }
    Ok((true, format!("deployment \"{name}\" successfully rolled out")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn progress_is_told_in_kubectls_words() {
        let deployment =
            |status: Tree| json!({"metadata": {"generation": 2}, "spec": {"replicas": 3}, "status": status});
        for (status, done, text) in [
            (json!({"observedGeneration": 1}), false, "Waiting for deployment spec update to be observed..."),
            (
                json!({"observedGeneration": 2, "updatedReplicas": 1}),
                false,
                "Waiting for deployment \"web\" rollout to finish: 1 out of 3 new replicas have been updated...",
            ),
            (
                json!({"observedGeneration": 2, "replicas": 3, "updatedReplicas": 3, "availableReplicas": 3}),
                true,
                "deployment \"web\" successfully rolled out",
            ),
        ] {
            assert_eq!(of_deployment(&deployment(status), "web").unwrap(), (done, text.to_owned()));
        }
    }

    #[test]
    fn a_rollout_in_waves_ends_when_it_completes_or_halts() {
        for (phase, expected) in [("Observing", Some(false)), ("Complete", Some(true)), ("Halted", None)] {
            let record = json!({"phase": phase, "record": {"format": 1}}).to_string();
            let set = json!({"status": {"conditions": [{"type": "WavesRecord", "message": record}]}});
            assert_eq!(of("daemonsets", &set, "till").ok().map(|(done, _)| done), expected, "{phase}");
        }
    }

    #[test]
    fn settings_count_only_if_no_release_is_under_way() {
        for (steps, expected) in [
            (&[("Observing", "Observing"), ("Complete", "Observing")][..], Some(true)),
            (&[("Complete", "Halted")], None),
            (&[("Complete", "Paused")], Some(false)),
            (&[("Complete", "Observing")], Some(false)),
            (&[("Complete", "Observing"), ("Complete", "Halted")], None),
        ] {
            let mut follower = Follower::default();
            let results = steps.iter().map(|(release, change)| {
                let record = json!({"format": 1, "revision": "a", "completed": ["a"]});
                let changes = json!({"1": {"phase": change, "nodes": 1}});
                let waves = json!({"phase": release, "record": record, "changes": changes});
                let set = json!({"status": {"conditions": [{"type": "WavesRecord", "message": waves.to_string()}]}});
                follower.see("daemonsets", &set, "till").ok().map(|(done, _)| done)
            });
            assert_eq!(results.collect::<Vec<_>>().pop(), Some(expected), "{steps:?}");
        }
    }

    #[test]
    fn waves_decide_about_their_daemon_set() {
        for (phase, offline, expected) in [
            ("Halted", 0, None),
            ("Observing", 1, Some(false)),
            ("Paused", 0, Some(false)),
            ("Paused", 1, Some(true)),
            ("Complete", 0, Some(false)),
            ("Complete", 1, Some(true)),
        ] {
            let record = json!({"format": 1, "revision": "a", "completed": ["a"]});
            let waves = json!({"phase": phase, "nodes": 3, "updated": 2, "offline": offline, "record": record});
            let conditions = json!([{"type": "WavesRecord", "message": waves.to_string()}]);
            let set = json!({"status": {"desiredNumberScheduled": 3, "conditions": conditions}});
            assert_eq!(of("daemonsets", &set, "till").ok().map(|(done, _)| done), expected, "{waves}");
        }
    }

    #[test]
    fn a_set_is_rolled_out_when_its_pods_are_updated_and_ready() {
        for (plural, partition, [seen, updated, ready, all], expected) in [
            ("statefulsets", 0, [1, 3, 3, 3], "has not seen"),
            ("statefulsets", 0, [2, 1, 3, 3], "1 of 3 Pods are updated"),
            ("statefulsets", 2, [2, 1, 3, 3], "successfully"),
            ("statefulsets", 0, [2, 3, 2, 3], "2 of 3 Pods are ready"),
            ("statefulsets", 0, [2, 4, 4, 4], "1 surplus"),
            ("daemonsets", 0, [2, 2, 3, 3], "2 of 3 Pods are updated"),
            ("daemonsets", 0, [2, 3, 1, 3], "1 of 3 Pods are ready"),
            ("daemonsets", 0, [2, 3, 3, 3], "successfully"),
        ] {
            let mut status = match plural {
                "daemonsets" => {
                    json!({"desiredNumberScheduled": 3, "updatedNumberScheduled": updated, "numberAvailable": ready})
                }
                _ => json!({"updatedReplicas": updated, "readyReplicas": ready, "replicas": all}),
            };
            status["observedGeneration"] = json!(seen);
            let spec = json!({"replicas": 3, "updateStrategy": {"rollingUpdate": {"partition": partition}}});
            let object = json!({"metadata": {"generation": 2}, "spec": spec, "status": status});
            let (done, text) = of(plural, &object, "db").unwrap();
            assert!(text.contains(expected) && done == (expected == "successfully"), "{text}");
        }
        assert!(of("daemonsets", &json!({"spec": {"updateStrategy": {"type": "OnDelete"}}}), "db").is_err());
    }
}
