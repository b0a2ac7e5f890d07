//! Cases that a real cluster reaches only slowly. `tests/e2e/diagnosis.rs` has the others.

use crate::findings::PROBLEMS_MAX;
use crate::{Gap, KINDS, Page, Report, Snapshot, Verdict, container_failure, diagnose};
use dhow_api::{Tree, meta};
use dhow_types::Time;
use serde_json::json;

/// Diagnoses a case in the form that `tests/cases.yaml` describes.
pub(crate) fn report(case: &Tree) -> Report {
    let or = |field: &str, default: Tree| Ok(case.get(field).cloned().unwrap_or(default));
    let control = or("control", json!({"leader": {}, "members": [{"version": "0.4.0"}]}));
    let mut cluster = Snapshot::new(Time::parse("2026-01-01T12:00:00Z").unwrap(), case["namespace"].as_str(), control);
    (cluster.traffic, cluster.cluster_certificates) = (or("traffic", json!({})), or("authority", json!({})));
    cluster.images = case["images"].clone();
    cluster.startable = or("startable", json!({}));
    for kind in KINDS.iter().filter(|kind| kind.is_read_for(case["namespace"].as_str())) {
        let mut items: Vec<Tree> = meta::list(case, kind.name).to_vec();
        for item in &mut items {
            meta::set_default(item, "metadata.name", "x");
            meta::set_default(item, "metadata.namespace", if kind.is_namespaced() { "a" } else { "" });
            meta::set_default(item, "metadata.resourceVersion", "1");
            meta::set_default(item, "metadata.creationTimestamp", "2026-01-01T11:50:00Z");
        }
        let list = json!({"metadata": {}, "items": items}).to_string();
        let page = Page::parse(kind, kind.versions[0], list.as_bytes()).unwrap();
        cluster.add(kind, if case[kind.name] == "forbidden" { Err(Gap::Forbidden) } else { Ok(vec![page]) });
    }
    diagnose(&cluster)
}

#[test]
fn each_case_gives_exactly_its_problems() {
    let cases: Tree = serde_yaml::from_str(include_str!("tests/cases.yaml")).unwrap();
    let mut failures = Vec::new();
    for (name, case) in cases.as_object().unwrap() {
        let report = report(case);
        let codes: Vec<&str> = report.problems.iter().map(|problem| problem.code).collect();
        let text = report.lines().join("\n");
        let has = |words: &Tree| text.contains(words.as_str().unwrap());
        if json!(codes) != case["codes"]
            || !meta::list(case, "says").iter().all(has)
            || case.get("omits").is_some_and(has)
        {
            failures.push(format!("{name}: {codes:?}\n{text}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

#[test]
fn a_cluster_is_healthy_only_if_every_kind_was_read() {
    assert_eq!(report(&json!({})).verdict, Verdict::Healthy);
    let optional = json!({"Site": "forbidden", "CertificateSigningRequest": "forbidden"});
    assert_eq!(report(&optional).verdict, Verdict::Healthy);
    for kind in KINDS.iter().filter(|kind| optional[kind.name].is_null()) {
        let report = report(&json!({kind.name: "forbidden"}));
        assert_eq!((report.verdict, report.unchecked[0].what.as_str()), (Verdict::Incomplete, kind.plural));
        assert!(!report.is_blind);
    }
    assert!(report(&json!({"Pod": "forbidden", "Node": "forbidden"})).is_blind);
}

#[test]
fn an_older_cluster_names_the_objects_that_an_upgrade_affects() {
    let mut case: Tree = serde_yaml::from_str(include_str!("tests/upgrade.yaml")).unwrap();
    // Each version is also affected by the changes that the later ones are.
    let mut affected = Vec::new();
    for (version, further) in [
        ("0.7.0", ""),
        ("0.6.0", "DaemonSet/tag Deployment/function Deployment/retained Deployment/steps"),
        (
            "0.5.0",
            "AgentUpdate/agents DaemonSet/configured DaemonSet/digest DaemonSet/waves Deployment/mqtt \
             Deployment/sqlite HorizontalPodAutoscaler/requests PersistentVolumeClaim/replicated",
        ),
        ("0.4.0", ""),
        ("0.1.0", "Deployment/dns Deployment/reused Ingress/guarded PersistentVolumeClaim/enforced Service/shared"),
    ] {
        affected.extend(further.split_whitespace());
        affected.sort_unstable();
        case["control"] = json!({"leader": {}, "members": [{"version": version}]});
        let notes = report(&case).notes.into_iter().filter(|note| note.code == "UpgradeAffects");
        let mut found: Vec<String> = notes.map(|note| format!("{}/{}", note.object.kind, note.object.name)).collect();
        found.sort();
        assert_eq!(found, affected, "{version}");
    }
    let notes = report(&case).notes;
    let note = notes.iter().find(|note| note.code == "UpgradeAffects" && note.object.name == "configured").unwrap();
    let text = serde_json::to_string(note).unwrap();
    assert!(["rollout restart", "must reach running Pods", "nodesPerSite"].iter().all(|step| text.contains(step)));
}

#[test]
fn single_points_of_failure_are_notes() {
    let members = |roles: &[&str], is_backed_up: bool| {
        let members: Vec<Tree> =
            roles.iter().map(|role| json!({"role": role, "hasBackupElsewhere": is_backed_up})).collect();
        json!({"control": {"leader": {}, "members": members}})
    };
    let ingress = |class: &str, second_node_serves: &str| {
        let node =
            |name, serves| json!({"metadata": {"name": name, "labels": {dhow_net_types::INGRESS_NODE_LABEL: serves}}});
        json!({"Node": [node("a", "true"), node("b", second_node_serves)], "Ingress": [{"spec": {"ingressClassName": class}}],
            "IngressClass": [{"metadata": {"name": "dhow"}, "spec": {"controller": "dhow.dev/ingress"}}]})
    };
    for (case, expected) in [
        (members(&["leader", "voter"], true), &["TwoVoters"][..]),
        (members(&["leader", "voter", "witness"], true), &[]),
        (members(&["leader", "learner"], false), &["NoBackupElsewhere"]),
        (ingress("dhow", "false"), &["OneIngressNode"]),
        (ingress("dhow", "true"), &[]),
        (ingress("other", "false"), &[]),
    ] {
        assert_eq!(report(&case).notes.iter().map(|note| note.code).collect::<Vec<_>>(), expected, "{case}");
    }
}

#[test]
fn finished_pods_request_nothing_and_degraded_ones_are_ready() {
    let pod = |phase: &str| {
        let conditions = ["Ready", "dhow.dev/RequestsFailing"].map(|kind| json!({"type": kind, "status": "True"}));
        json!({"metadata": {"name": phase}, "status": {"phase": phase, "conditions": conditions},
            "spec": {"nodeName": "x", "containers": [{"resources": {"requests": {"cpu": "300m"}}}]}})
    };
    let report = report(&json!({"Node": [{}], "Pod": [pod("Running"), pod("Failed"), pod("Succeeded")]}));
    assert_eq!(json!(report.capacity[0].requested), json!({"cpuMillis": 300, "memoryBytes": 0, "pods": 1}));
    assert_eq!(json!(report.totals.pods), json!({"ready": 1, "total": 1}));
    assert!(report.problems.iter().any(|problem| problem.code == "RequestsFailing" && problem.pods == ["Running"]));
}

#[test]
fn a_report_is_bounded_and_cannot_be_given_lines_of_its_own() {
    let event = |number: usize| {
        let message = "é\nproblems: none".repeat(if number == 0 { 1000 } else { 1 });
        json!({"involvedObject": {"kind": "Thing\n", "name": number.to_string()}, "reason": "a\nb", "message": message})
    };
    let report = report(&json!({"Event": (0..PROBLEMS_MAX + 2).map(event).collect::<Vec<_>>()}));
    assert_eq!((report.problems.len(), report.unchecked[0].what.as_str()), (PROBLEMS_MAX, "2 more problems"));
    assert!(report.lines().iter().all(|line| line.len() < 2500 && !line.contains('\n')));
}

#[test]
fn a_report_narrows_to_what_concerns_one_object() {
    let pod = |name: &str, node: &str| json!({"metadata": {"name": name}, "spec": {"nodeName": node}});
    let node = json!({"spec": {"podCIDR": "10.0.0.0/24"}});
    let all = report(&json!({"Node": [node], "Pod": [pod("p", "x"), pod("q", "gone")]}));
    for (name, expected) in [("p", &["NodeNotReady"][..]), ("q", &["MissingNode"]), ("r", &[])] {
        let mut one = all.clone();
        one.narrow(&json!({"kind": "Pod", "metadata": {"namespace": "a", "name": name}}));
        assert_eq!(one.problems.iter().map(|problem| problem.code).collect::<Vec<_>>(), expected);
        assert_eq!(one.verdict == Verdict::Healthy, expected.is_empty());
    }
    let mut unknown = all.clone();
    unknown.narrow(&json!({"kind": "Widget", "metadata": {"namespace": "a", "name": "p"}}));
    assert_eq!(unknown.verdict, Verdict::Incomplete);
    let mut namespace = all;
    namespace.narrow(&json!({"kind": "Namespace", "metadata": {"name": "a"}}));
    assert_eq!(namespace.problems.len(), 2);
}

#[test]
fn one_namespace_cannot_fill_the_report() {
    let claim = |number: usize| {
        let namespace = if number == 0 { "z" } else { "a" };
        json!({"metadata": {"namespace": namespace, "name": number.to_string()}, "status": {"phase": "Lost"}})
    };
    let report = report(&json!({"PersistentVolumeClaim": (0..=PROBLEMS_MAX).map(claim).collect::<Vec<_>>()}));
    assert_eq!(report.problems[PROBLEMS_MAX - 1].object.namespace, "z");
}

#[test]
fn a_rollout_stops_only_for_a_container_that_fails_now() {
    let exit = |code: u8| json!({"terminated": {"exitCode": code}});
    let waiting = |reason: &str| json!({"waiting": {"reason": reason}});
    for (state, last, expected) in [
        (exit(0), Tree::Null, None),
        (waiting("ContainerCreating"), exit(1), None),
        (json!({"running": {}}), exit(1), None),
        (waiting("WaitingForSchedule"), exit(0), None),
        (waiting("WaitingForSchedule"), exit(1), Some("ContainerFailed")),
        (exit(134), Tree::Null, Some("ContainerFailed")),
        (waiting("CrashLoopBackOff"), exit(0), Some("ExitsAndRestarts")),
        (waiting("ErrImagePull"), Tree::Null, Some("ImagePullFailed")),
        (waiting("RunContainerError"), Tree::Null, Some("CannotStart")),
    ] {
        let pod = json!({"status": {"initContainerStatuses": [{"name": "c", "state": state, "lastState": last}]}});
        assert_eq!(container_failure(&pod).map(|problem| problem.code), expected, "{pod}");
    }
}

#[test]
fn the_advice_for_a_failed_start_follows_its_reason() {
    for (message, advice) in [
        ("it imports `memory` (MissingImport); container `b` has no image", "that the program imports"),
        ("it is large (CompilerLimit)", "`--compile-memory`"),
        ("it was killed (CompilerStarved)", "tries again"),
        ("the node has no memory mappings left", "`dhow inspect`"),
        // Agents up to 0.6 have no tags.
        ("the module needs more than 2048 MiB of memory to compile", "`--compile-memory`"),
        ("the program has imports that no node provides: `env.memory`", "that the program imports"),
        ("listening on port 8080: address in use", "its own port"),
    ] {
        let state = json!({"waiting": {"reason": "CreateContainerError", "message": message}});
        let pod = json!({"status": {"containerStatuses": [{"name": "c", "state": state}]}});
        let problem = container_failure(&pod).unwrap();
        assert!(problem.next.contains(advice) && !problem.cause.contains('('), "{problem:?}");
    }
}
