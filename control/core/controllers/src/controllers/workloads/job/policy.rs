//! Evaluates a Job's `podFailurePolicy` and `successPolicy`.

use super::indexes::Indexes;
use dhow_api::{Tree, meta};

/// The consequence of a failed pod for its job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// It counts towards the backoff limit.
    Counts,
    Ignored,
    /// Its index is not tried again.
    FailsIndex,
    /// The job fails, with this message.
    FailsJob(String),
}

/// Judges a failed pod by the first rule that matches.
pub(super) fn failure(job: &Tree, pod: &Tree) -> Failure {
    for (at, rule) in meta::list(job, "spec.podFailurePolicy.rules").iter().enumerate() {
        let action = meta::text(rule, "action");
        let name = format!("{}/{}", meta::namespace(pod), meta::name(pod));
        let why = match meta::at(rule, "onExitCodes") {
            Some(wanted) => exit_code(pod, wanted).map(|(container, code)| {
                format!(
                    "Container {container} for pod {name} failed with exit code {code} matching {action} rule at index {at}"
                )
            }),
            None => pod_condition(pod, meta::list(rule, "onPodConditions"))
                .map(|kind| format!("Pod {name} has condition {kind} matching {action} rule at index {at}")),
        };
        let Some(why) = why else { continue };
        return match action {
            "Ignore" => Failure::Ignored,
            "FailIndex" => Failure::FailsIndex,
            "FailJob" => Failure::FailsJob(why),
            _ => Failure::Counts,
        };
    }
    Failure::Counts
}

/// The first container that ended with one of the wanted exit codes.
fn exit_code<'a>(pod: &'a Tree, wanted: &Tree) -> Option<(&'a str, i64)> {
    let statuses = ["status.containerStatuses", "status.initContainerStatuses"];
    let only = meta::text(wanted, "containerName");
    let listed = |code: i64| meta::list(wanted, "values").iter().any(|value| value.as_i64() == Some(code));
    let is_in = meta::text(wanted, "operator") == "In";
    statuses.iter().flat_map(|path| meta::list(pod, path)).find_map(|status| {
        let name = meta::text(status, "name");
        let code = meta::int(status, "state.terminated.exitCode")?;
        let matches = code != 0 && (only.is_empty() || only == name) && listed(code) == is_in;
        matches.then_some((name, code))
    })
}

/// The first condition of the pod that one of the patterns describes.
fn pod_condition<'a>(pod: &'a Tree, patterns: &[Tree]) -> Option<&'a str> {
    let field = |tree: &'a Tree, name: &str| meta::text(tree, name);
    meta::list(pod, "status.conditions").iter().map(|it| (field(it, "type"), field(it, "status"))).find_map(
        |(kind, status)| {
            let wanted =
                |pattern: &Tree| meta::text(pattern, "type") == kind && meta::text(pattern, "status") == status;
            patterns.iter().any(wanted).then_some(kind)
        },
    )
}

/// Why the indexes that succeeded so far are enough, if they are.
pub(super) fn success(job: &Tree, completions: i64, succeeded: &Indexes) -> Option<String> {
    let enough = |rule: &&Tree| {
        let count = meta::int(rule, "succeededCount");
        let Some(wanted) = meta::at(rule, "succeededIndexes").and_then(Tree::as_str) else {
            return count.is_some_and(|count| succeeded.len() >= count);
        };
        let wanted = Indexes::parse(wanted, completions);
        let shared = wanted.shared(succeeded);
        wanted.len() > 0 && (shared == wanted.len() || count.is_some_and(|count| shared >= count))
    };
    let rules = meta::list(job, "spec.successPolicy.rules");
    let at = rules.iter().position(|rule| enough(&rule)).filter(|_| succeeded.len() > 0)?;
    Some(format!("Matched rules at index {at}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_first_matching_rule_judges_a_failure() {
        let job = json!({"spec": {"podFailurePolicy": {"rules": [
            {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]},
            {"action": "FailJob", "onExitCodes": {"containerName": "main", "operator": "In", "values": [42]}},
            {"action": "FailIndex", "onExitCodes": {"operator": "In", "values": [42, 3]}},
            {"action": "Count", "onExitCodes": {"operator": "NotIn", "values": [0]}},
        ]}}});
        let failed = |container: &str, code: i64, condition: &str| {
            json!({"metadata": {"name": "p", "namespace": "d"}, "status": {
                "conditions": [{"type": condition, "status": "True"}],
                "containerStatuses": [{"name": container, "state": {"terminated": {"exitCode": code}}}]}})
        };
        let why = "Container main for pod d/p failed with exit code 42 matching FailJob rule at index 1";
        for (pod, wanted) in [
            (failed("main", 42, "DisruptionTarget"), Failure::Ignored),
            (failed("main", 42, "Ready"), Failure::FailsJob(why.into())),
            (failed("side", 42, "Ready"), Failure::FailsIndex),
            (failed("main", 1, "Ready"), Failure::Counts),
        ] {
            assert_eq!(failure(&job, &pod), wanted, "{pod}");
        }
        assert_eq!(failure(&json!({}), &failed("main", 1, "Ready")), Failure::Counts);
    }

    #[test]
    fn some_successes_can_be_enough() {
        for (rules, succeeded, wanted) in [
            (json!([{"succeededIndexes": "0,2-3"}]), "0-2", None),
            (json!([{"succeededIndexes": "0,2-3"}]), "0-3", Some(0)),
            (json!([{"succeededIndexes": "0,2-3", "succeededCount": 2}]), "1-2,3", Some(0)),
            (json!([{"succeededIndexes": "9"}, {"succeededCount": 1}]), "4", Some(1)),
            (json!([{"succeededCount": 1}]), "", None),
        ] {
            let job = json!({"spec": {"successPolicy": {"rules": rules}}});
            let why = wanted.map(|at| format!("Matched rules at index {at}"));
            assert_eq!(success(&job, 10, &Indexes::parse(succeeded, 10)), why, "{job} {succeeded}");
        }
    }
}
