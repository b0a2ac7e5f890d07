//! Rollouts in waves, of DaemonSets and of agents. The rules themselves have their tables in `dhow-fleet`.

use crate::world::{World, condition, template};
use dhow_api::{Tree, meta, site};
use dhow_controllers::Propagation;
use dhow_fleet::waves::{self, Operation, Status, operate};
use dhow_fleet::{Failure, REPORT_ANNOTATION, REQUEST_ANNOTATION, Reason, Report, Request, Unable};
use serde_json::json;

const SET: (&str, &str, &str) = ("daemonsets.apps", "default", "till");
const UPDATE: (&str, &str, &str) = (waves::RESOURCE, "", "main");
const REVISIONS: &str = "controllerrevisions.apps";

/// Events separated by spaces, and the state ten seconds after them.
type Script<'a> = &'a [(&'a str, &'a str)];

/// The Sites `a` with two nodes, and `b` and `c` with one.
pub(crate) fn fleet(seed: u64) -> World {
    let mut world = World::new(seed, &[]);
    for (kind, plural) in [("Site", "sites"), (waves::KIND, "agentupdates")] {
        let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        world.create(json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.dhow.dev")},
            "spec": {"group": "dhow.dev", "scope": "Cluster", "names": {"kind": kind, "plural": plural},
                "versions": [{"name": "v1alpha1", "served": true, "storage": true, "schema": schema,
                    "subresources": {"status": {}}}]}}));
    }
    world.settle();
    for name in ["a", "b", "c"] {
        create(&mut world, "Site", name, &json!({"heartbeatInterval": "10s"}));
    }
    ["a1", "a2", "b1", "c1"].into_iter().for_each(|node| join(&mut world, node));
    world
}

fn create(world: &mut World, kind: &str, name: &str, spec: &Tree) {
    world.create(json!({"apiVersion": "dhow.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec}));
}

fn join(world: &mut World, name: &str) {
    world.add_node(name, json!({"cpu": "4", "memory": "4Gi", "pods": "10"}));
    world.edit("nodes", name, |node| {
        meta::set_label(node, site::LABEL, &name[..1]);
        meta::set_annotation(node, "dhow.dev/volume-features", if name == "c9" { site::PREFETCH_FEATURE } else { "" });
    });
    report(world, name, |_, _| ());
}

fn request(node: &Tree) -> Option<Request> {
    meta::annotation(node, REQUEST_ANNOTATION).map(|json| serde_json::from_str(json).unwrap())
}

fn report(world: &mut World, name: &str, change: impl Fn(&mut Report, Option<Request>)) {
    world.edit("nodes", name, |node| {
        let mut report = Report::new("0.4.0".parse().unwrap(), None);
        change(&mut report, request(node));
        meta::set_annotation(node, REPORT_ANNOTATION, &json!(report).to_string());
    });
}

pub(crate) fn apply(world: &mut World, (resource, namespace, name): (&str, &str, &str), event: &str) {
    let (verb, value) = event.split_once('=').unwrap_or((event, ""));
    let pod = world.pods().into_iter().find(|pod| meta::text(pod, "spec.nodeName") == value);
    let revisions = world.list(REVISIONS);
    let run = |operation: Operation| {
        let revisions = &revisions;
        move |object: &mut Tree| *object = operate(operation, object, revisions).unwrap()
    };
    match verb {
        "pause" => world.edit(resource, name, run(Operation::Pause)),
        "resume" => world.edit(resource, name, run(Operation::Resume)),
        "approve" => world.edit(resource, name, run(Operation::Approve)),
        "undo" => world.edit(resource, name, run(Operation::Undo)),
        "delete" => world.delete(resource, namespace, name, Propagation::Background),
        "seconds" => world.pass(value.parse::<u64>().unwrap() * 1000),
        "leader" => world.change_leader(),
        "join" => join(world, value),
        "swap" => {
            let old = world.get("nodes", "", value).unwrap();
            world.forget("pods", meta::name(&pod.unwrap()));
            world.delete("nodes", "", value, Propagation::Background);
            world.pass(5_000);
            let metadata = json!({"name": value, "labels": old["metadata"]["labels"]});
            world.create(json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata}));
            let mut node = world.get("nodes", "", value).unwrap();
            node["status"] = old["status"].clone();
            world.update_status(node).unwrap();
        }
        "off" => world.lose(&[value], true),
        "cut" => world.lose(&[value], false),
        "on" => world.bring_back(value),
        "window" => world.edit(site::RESOURCE, value, |site| {
            site["spec"]["updateWindow"] = json!({"start": "01:05", "end": "02:00", "timeZone": "Europe/Berlin"});
        }),
        "hold" | "release" => {
            world.edit(site::RESOURCE, value, |site| site["spec"]["holdUpdates"] = (verb == "hold").into())
        }
        "image" => world.edit(resource, name, |set| set["spec"]["template"] = template("till", value)),
        "portless" => {
            world.edit(resource, name, |set| set["spec"]["template"]["spec"]["containers"][0]["ports"] = json!([]))
        }
        "nowhere" => world.edit(resource, name, |set| meta::set(set, "spec.template.spec.nodeSelector.no", "node")),
        "evict" => world.delete("pods", "default", meta::name(&pod.unwrap()), Propagation::Background),
        "crash" | "reboot" => {
            let message = if verb == "reboot" { "The node agent was stopped." } else { "" };
            let mut pod = pod.unwrap();
            pod["status"]["containerStatuses"] = json!([{"name": pod["spec"]["containers"][0]["name"],
                "restartCount": 1, "lastState": {"terminated": {"exitCode": 143, "message": message}}}]);
            world.update_status(pod).unwrap();
        }
        "mounting" => {
            let mut pod = pod.unwrap();
            pod["status"]["containerStatuses"] = json!([{"name": pod["spec"]["containers"][0]["name"],
                "state": {"waiting": {"reason": "ContainerCreating"}}}]);
            world.update_status(pod).unwrap();
        }
        "night" => {
            let mut pod = pod.unwrap();
            pod["status"]["conditions"] = json!([{"type": "Ready", "status": "False", "reason": "AgentStopped"}]);
            world.update_status(pod).unwrap();
            world.lose(&[value], true);
        }
        "break" => world.broken_images.extend([value.to_owned()]),
        "errors" => {
            let mut pod = pod.unwrap();
            let failing = json!({"type": "dhow.dev/WorkFailing", "status": "True", "reason": "RequestsFailing"});
            pod["status"]["conditions"].as_array_mut().unwrap().push(failing);
            world.update_status(pod).unwrap();
        }
        "deaf" | "slow" | "polls" | "listens" => {
            let mut pod = pod.unwrap();
            let conditions = pod["status"]["conditions"].as_array_mut().unwrap();
            conditions.retain(|it| it["type"] != dhow_health::clients::CONDITION);
            let reasons = [("deaf", "NotListening"), ("slow", "ClientsGiveUp"), ("polls", "RequestsAbandoned")];
            let doubt = |reason| json!({"type": dhow_health::clients::CONDITION, "status": "True", "reason": reason});
            conditions.extend(reasons.iter().filter(|it| it.0 == verb).map(|it| doubt(it.1)));
            world.update_status(pod).unwrap();
        }
        "config" | "password" => {
            let (resource, text) =
                if verb == "config" { ("configmaps", value) } else { ("secrets", &*format!("{value:A<4}")) };
            world.edit(resource, "till", |it| it["data"] = json!({"key": text}));
        }
        "urgent" => world.edit("secrets", "till", |it| meta::set_annotation(it, waves::ENABLED, "false")),
        "optional" => world.edit(resource, name, |set| {
            set["spec"]["template"]["spec"]["containers"][0]["envFrom"][0]["configMapRef"]["optional"] = true.into();
        }),
        "create" => {
            let metadata = json!({"name": "till", "namespace": "default"});
            world
                .create(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"key": value}}));
        }
        "forget" => world.delete("configmaps", "default", "till.dhow-revisions", Propagation::Background),
        "prune" => world.delete("configmaps", "default", "till", Propagation::Background),
        "checksum" => world.edit(resource, name, |set| {
            let from = json!([{"configMapRef": {"name": "till"}}, {"secretRef": {"name": "till"}}]);
            set["spec"]["template"]["spec"]["containers"][0]["envFrom"] = from;
            meta::set_annotation(&mut set["spec"]["template"], "checksum", value);
        }),
        "released" => as_in_0_5(world, value == "undone"),
        "version" => world.edit(resource, name, |update| meta::set(update, "spec.version", value)),
        "rival" => create(world, waves::KIND, "another", &json!({"version": value})),
        "keyless" => report(world, value, |report, _| report.unable = Some(Unable::NoKey)),
        "ok" => report(world, value, |report, request| report.version = request.unwrap().version),
        "relapse" => report(world, value, |report, request| {
            let Request { version, attempt, .. } = request.unwrap();
            let failure = Failure::new(version.clone(), attempt, Reason::Exited, "", "");
            (report.version, report.failure) = (version, Some(Failure { retrying: true, ..failure }));
        }),
        "installed" => report(world, value, |report, request| {
            (report.version, report.installed) = (request.unwrap().version, "0.4.1".parse().unwrap());
        }),
        "behind" => report(world, value, |report, _| *report = Report::new("0.3.9".parse().unwrap(), None)),
        "retry" => report(world, value, |report, request| {
            let failure = request.map(|it| Failure::new(it.version, it.attempt, Reason::NoContact, "", ""));
            report.failure = failure.map(|failure| Failure { retrying: true, ..failure });
        }),
        "fail" | "full" => report(world, value, |report, request| {
            let reason = if verb == "full" { Reason::Disk } else { Reason::Exited };
            report.failure = request.map(|it| Failure::new(it.version, it.attempt, reason, "it failed", ""));
        }),
        _ => world.edit(resource, name, |set| meta::set_annotation(set, &format!("dhow.dev/{verb}"), value)),
    }
}

/// Turns the objects of the set into those that 0.5 has stored: copies that belong to a revision, and no ledger.
fn as_in_0_5(world: &mut World, is_undone: bool) {
    let hash = meta::label(&world.pods()[0], "controller-revision-hash").unwrap().to_owned();
    let revision = world.get(REVISIONS, "default", &format!("till-{hash}")).unwrap();
    let owner = json!([{"apiVersion": "apps/v1", "kind": "ControllerRevision", "name": meta::name(&revision),
        "uid": meta::uid(&revision), "controller": true}]);
    world.delete("configmaps", "default", "till.dhow-revisions", Propagation::Background);
    for resource in ["configmaps", "secrets"] {
        world.edit(resource, &format!("till-{hash}"), |copy| {
            copy["metadata"]["ownerReferences"] = owner.clone();
            let state = json!({"number": 2, "since": 0, "is_held": is_undone && resource == "configmaps"});
            meta::set_annotation(copy, "dhow.dev/copy-state", &state.to_string());
        });
    }
    for pod in world.pods() {
        world.edit("pods", meta::name(&pod), |pod| _ = meta::remove(pod, "metadata.annotations"));
    }
}

/// Runs a script, and then checks that the controllers are idle.
fn check(world: &mut World, object: (&str, &str, &str), script: Script<'_>, show: fn(&World, &Tree) -> String) {
    for (events, expected) in script {
        events.split_whitespace().for_each(|event| apply(world, object, event));
        world.settle();
        let status = world.get(object.0, object.1, object.2).and_then(|tree| Status::of(&tree));
        let nodes: Vec<String> = world.list("nodes").iter().map(|node| show(world, node)).collect();
        let found = format!("{} {}", status.as_ref().map_or("None", |it| it.phase.as_str()), nodes.join(" "));
        assert_eq!(found, *expected, "after `{events}` of {script:?}: {status:?}");
    }
    world.forget_counts();
    world.change_leader();
    world.settle();
    // A new leader watches the nodes for a pause of its own.
    let status = world.get(object.0, object.1, object.2).and_then(|tree| Status::of(&tree));
    let is_watching = status.is_some_and(|status| status.record.observed_since.is_some());
    let ours = ["daemonset-controller", "agent-update-controller"];
    let mut writes = world.counts.keys().filter(|(by, _)| ours.contains(by));
    assert!(writes.all(|(_, what)| is_watching && *what == "UpdateStatus"), "{script:?}: {:?}", world.counts);
}

fn images(world: &World, node: &Tree) -> String {
    let pods = world.pods();
    let own = pods.iter().filter(|pod| meta::text(pod, "spec.nodeName") == meta::name(node));
    let images: Vec<&str> = own.map(|pod| meta::text(&pod["spec"]["containers"][0], "image")).collect();
    if images.is_empty() { "-".to_owned() } else { images.join("+") }
}

fn tills(seed: u64, rolling_update: &Tree) -> World {
    let mut world = fleet(seed);
    world.broken_images.insert("bad".to_owned());
    let annotations = json!({"dhow.dev/waves": "true", "dhow.dev/waves-pause": "30s", "dhow.dev/waves-timeout": "30s",
        "dhow.dev/waves-nodes-per-site": "2"});
    world.create(json!({"apiVersion": "apps/v1", "kind": "DaemonSet",
        "metadata": {"name": "till", "namespace": "default", "annotations": annotations},
        "spec": {"selector": {"matchLabels": {"app": "till"}}, "template": template("till", "v1"),
            "revisionHistoryLimit": 0, "updateStrategy": {"rollingUpdate": rolling_update}}}));
    world.settle();
    world
}

#[test]
fn a_daemon_set_updates_site_by_site() {
    let scripts: [Script<'_>; 9] = [
        &[
            ("image=v2", "Observing v2 v2 v1 v1"),
            ("crash=a1 crash=a2", "Halted v2 v2 v1 v1"),
            ("resume", "Observing v2 v2 v1 v1"),
        ],
        &[("image=v2", "Observing v2 v2 v1 v1"), ("errors=a2 seconds=60", "Halted v2 v2 v1 v1")],
        &[
            ("window=c off=c1 seconds=60 image=v2 seconds=80", "Complete v2 v2 v2 v1"),
            ("on=c1 image=v3", "Observing v3 v3 v2 v1"),
            ("undo", "Waiting v2 v2 v2 v1"),
        ],
        &[
            ("waves-approval=true image=v2", "Observing v2 v2 v1 v1"),
            ("evict=a1 evict=b1 join=c2 leader", "Observing v2 v2 v1 v1 v1"),
            ("reboot=a1 seconds=40", "AwaitingApproval v2 v2 v1 v1 v1"),
            ("approve", "Observing v2 v2 v2 v2 v2"),
            ("seconds=30", "Complete v2 v2 v2 v2 v2"),
            ("window=b undo", "Complete v1 v1 v1 v1 v1"),
        ],
        // The node c9 would show a Pod for a prefetch.
        &[
            ("join=c9 image=v2", "Observing v2 v2 v1 v1 v1"),
            ("crash=a1", "Halted v2 v2 v1 v1 v1"),
            ("evict=a1 leader seconds=40", "Halted v1 v2 v1 v1 v1"),
            ("image=v3", "Observing v3 v3 v1 v1 v1"),
            ("evict=b1", "Observing v3 v3 v1 v1 v1"),
            ("image=v1", "Observing v1 v1 v1 v1 v1"),
        ],
        &[("nowhere seconds=40", "Blocked - - v1 v1"), ("undo", "Complete v1 v1 v1 v1")],
        &[
            ("window=c off=c1 seconds=60 image=v2 seconds=80", "Complete v2 v2 v2 v1"),
            ("on=c1", "Waiting v2 v2 v2 v1"),
            ("seconds=150", "Complete v2 v2 v2 v2"),
        ],
        &[
            ("image=v2", "Observing v2 v2 v1 v1"),
            ("off=a2 seconds=25 leader seconds=60", "Blocked v2 v2 v1 v1"),
            ("resume seconds=70", "Complete v2 v2 v2 v2"),
        ],
        &[
            ("waves=false", "None v1 v1 v1 v1"),
            ("waves=true waves-pause=soon image=v2", "Blocked v1 v1 v1 v1"),
            ("waves-pause=1h pause", "Paused v1 v1 v1 v1"),
            ("resume", "Observing v2 v2 v1 v1"),
        ],
    ];
    for (seed, script) in (1..).zip(scripts) {
        for strategy in [json!({"maxUnavailable": 1}), json!({"maxUnavailable": 0, "maxSurge": 1})] {
            check(&mut tills(seed, &strategy), SET, script, images);
        }
    }
}

#[test]
fn the_pause_begins_when_the_pod_listens_and_its_clients_wait() {
    let scripts: [Script<'_>; 7] = [
        &[
            ("waves-timeout=5m image=v2", "Observing v2 v2 v1 v1"),
            ("deaf=a1 seconds=100", "Progressing v2 v2 v1 v1"),
            ("listens=a1 seconds=10", "Observing v2 v2 v1 v1"),
            ("seconds=60", "Complete v2 v2 v2 v2"),
        ],
        &[("image=v2", "Observing v2 v2 v1 v1"), ("deaf=a1 seconds=100", "Halted v2 v2 v1 v1")],
        // The port has never been in use.
        &[("deaf=a2 seconds=60 image=v2", "Observing v2 v2 v1 v1"), ("deaf=a2 seconds=90", "Complete v2 v2 v2 v2")],
        &[("portless seconds=200 image=v2", "Observing v2 v2 v1 v1"), ("deaf=a2 seconds=90", "Complete v2 v2 v2 v2")],
        &[("image=v2", "Observing v2 v2 v1 v1"), ("slow=a1", "Halted v2 v2 v1 v1")],
        &[("slow=a2 image=v2", "Observing v2 v2 v1 v1"), ("slow=a2 seconds=90", "Complete v2 v2 v2 v2")],
        &[
            ("image=v2", "Observing v2 v2 v1 v1"),
            ("polls=a1 seconds=90", "Complete v2 v2 v2 v2"),
            ("slow=a1 deaf=a2 seconds=90", "Complete v2 v2 v2 v2"),
        ],
    ];
    for (seed, script) in (1..).zip(scripts) {
        check(&mut tills(seed, &json!({"maxUnavailable": 1})), SET, script, images);
    }
}

#[test]
fn only_a_node_that_got_worse_stops_a_daemon_set() {
    let scripts: [Script<'_>; 7] = [
        // The timeout is shorter than the time that any Pod has to start.
        &[
            ("break=v1 evict=b1 off=c1 seconds=70 image=v2", "Observing v2 v2 v1 v1"),
            ("break=v2 seconds=120", "Complete v2 v2 v2 v1"),
        ],
        &[
            ("waves-approval=true image=v2 seconds=50", "AwaitingApproval v2 v2 v1 v1"),
            ("night=a1 night=a2 seconds=200", "AwaitingApproval v2 v2 v1 v1"),
            ("approve seconds=50", "Complete v2 v2 v2 v2"),
        ],
        &[
            ("errors=a2 image=v2", "Observing v2 v2 v1 v1"),
            ("errors=a2 seconds=80", "Complete v2 v2 v2 v2"),
            ("undo", "Complete v1 v1 v1 v1"),
            ("errors=a2", "Complete v1 v1 v1 v1"),
            ("errors=a1", "Halted v1 v1 v1 v1"),
        ],
        &[("errors=a2 image=v2", "Observing v2 v2 v1 v1"), ("crash=a2", "Halted v2 v2 v1 v1")],
        // What an abandoned revision has broken is not waived for the next.
        &[
            ("image=v2", "Observing v2 v2 v1 v1"),
            ("errors=a1", "Halted v2 v2 v1 v1"),
            ("image=v3", "Observing v3 v3 v1 v1"),
            ("errors=a1", "Halted v3 v3 v1 v1"),
        ],
        // Where all Pods are down, a bad revision stays in the first wave, and a good one repairs them.
        &[
            ("break=v1 evict=a1 evict=a2 evict=b1 evict=c1 waves-timeout=5m seconds=70", "Complete v1 v1 v1 v1"),
            ("image=bad seconds=200", "Blocked bad bad v1 v1"),
            ("image=v2 seconds=90", "Complete v2 v2 v2 v2"),
        ],
        &[("errors=a1 errors=a2 image=v2", "Observing v1 v1 v2 v1")],
    ];
    for (seed, script) in (1..).zip(scripts) {
        for strategy in [json!({"maxUnavailable": 1}), json!({"maxUnavailable": 0, "maxSurge": 1})] {
            check(&mut tills(seed, &strategy), SET, script, images);
        }
    }
}

#[test]
fn a_node_counts_as_failing_until_a_pod_works_there() {
    let scripts: [&[(&str, &[&str])]; 9] = [
        // The next revision and an undo inherit the failure of a revision that never completed.
        &[("image=bad", &[]), ("seconds=80 break=v3 image=v3", &["a1"]), ("break=v1 undo", &["a1"]), ("image=v4", &[])],
        &[("errors=b1", &["b1"]), ("break=v1 evict=b1", &["b1"]), ("leader", &["b1"])],
        &[("break=v1 evict=b1", &[]), ("seconds=80", &["b1"])],
        &[("seconds=70 break=v1 evict=b1 seconds=45 cut=b1 seconds=90", &[])],
        &[("seconds=70 break=v1 evict=b1 seconds=5 mounting=b1 seconds=90", &[])],
        // The gate still waives this node's fault, but it has been repaired.
        &[("errors=a2 image=v2 seconds=90", &[]), ("break=v1 undo", &[])],
        &[("errors=b1 seconds=5 night=b1 seconds=200", &["b1"]), ("on=b1", &[])],
        &[("night=b1 off=c1 seconds=200", &[])],
        &[("errors=b1 waves-first-sites=b seconds=5 nowhere seconds=200", &[])],
    ];
    for (seed, script) in (1..).zip(scripts) {
        let mut world = tills(seed, &json!({"maxUnavailable": 1}));
        apply(&mut world, SET, "waves-timeout=5m");
        for (events, expected) in script {
            events.split_whitespace().for_each(|event| apply(&mut world, SET, event));
            world.settle();
            let status = Status::of(&world.get(SET.0, SET.1, SET.2).unwrap()).unwrap();
            assert_eq!(Vec::from_iter(&status.failing), *expected, "after `{events}` of {script:?}: {status:?}");
        }
    }
}

#[test]
fn an_agent_update_goes_on_after_an_orderly_shutdown() {
    for (event, expected) in [("night=a1", "Progressing 1 1 - -"), ("off=a1", "Blocked 1 - - -")] {
        let mut world = tills(1, &json!({}));
        create(&mut world, waves::KIND, UPDATE.2, &json!({"version": "0.4.1", "waves": {"pause": "60s"}}));
        let events = format!("{event} seconds=240");
        let script = [("", "Progressing 1 - - -"), ("ok=a1", "Observing 1 - - -"), (&*events, expected)];
        check(&mut world, UPDATE, &script, requested);
    }
}

#[test]
fn a_revision_keeps_its_configuration() {
    // The first letters of the ConfigMap and the Secret that a node's Pod would read at its next start, and `!` for a warning.
    let show = |world: &World, node: &Tree| {
        let pod = world.pods().into_iter().find(|pod| pod["spec"]["nodeName"] == meta::name(node)).unwrap();
        let from = &pod["spec"]["containers"][0]["envFrom"];
        let mark =
            if Status::of(&world.get(SET.0, SET.1, SET.2).unwrap()).unwrap().warnings.is_empty() { "" } else { "!" };
        let read = |resource, name: &Tree| world.get(resource, "default", name.as_str().unwrap());
        let both =
            [read("configmaps", &from[0]["configMapRef"]["name"]), read("secrets", &from[1]["secretRef"]["name"])];
        both.map(|it| it.map_or("-".to_owned(), |it| it["data"]["key"].as_str().unwrap()[..1].to_owned())).concat()
            + mark
    };
    let scripts: [Script<'_>; 8] = [
        &[
            ("prune optional seconds=40 approve seconds=60", "Complete -p -p -p -p"),
            ("create=b checksum=2 seconds=60", "AwaitingApproval bp bp -p -p"),
            ("undo seconds=60", "Complete -p! -p! -p! -p!"),
        ],
        &[
            ("config=b checksum=2 seconds=60 evict=b1", "AwaitingApproval bp bp ap ap"),
            ("password=q seconds=60", "AwaitingApproval bq bq ap ap"),
            ("undo seconds=60", "Complete ap! ap! ap! ap!"),
            // The undone password does not come back with another change.
            ("config=c seconds=60", "AwaitingApproval cp! cp! ap! ap!"),
            ("password=p config=a seconds=60", "Complete ap ap ap ap"),
        ],
        // An upgrade that fails before it reaches the template.
        &[
            ("config=b seconds=600 evict=b1", "AwaitingApproval bp bp ap ap"),
            ("forget seconds=600 evict=b1", "AwaitingApproval bp bp ap ap"),
            ("approve seconds=60", "Complete bp bp bp bp"),
            ("undo seconds=30", "Complete ap! ap! ap! ap!"),
        ],
        &[
            ("hold=c config=b checksum=2 seconds=60 approve seconds=60", "Complete bp bp bp ap"),
            ("config=c checksum=3 seconds=60 approve seconds=60 evict=c1", "Complete cp cp cp ap"),
            ("swap=c1 seconds=60", "Complete cp cp cp ap"),
            ("release=c seconds=60", "Complete cp cp cp cp"),
        ],
        &[
            ("released seconds=60", "Complete ap ap ap ap"),
            ("config=b seconds=60 evict=b1", "AwaitingApproval bp bp ap ap"),
        ],
        &[("config=b released=undone seconds=60 evict=b1", "Complete ap! ap! ap! ap!")],
        &[
            ("checksum=2", "Observing ap ap ap ap"),
            ("config=b seconds=60", "AwaitingApproval bp bp ap ap"),
            ("prune seconds=60 evict=c1", "AwaitingApproval bp! bp! ap! ap!"),
        ],
        &[
            ("password=q checksum=2 seconds=60", "AwaitingApproval aq aq ap ap"),
            ("urgent password=r", "AwaitingApproval ar ar ar ar"),
        ],
    ];
    for (seed, script) in (1..).zip(scripts) {
        let mut world = tills(seed, &json!({"maxUnavailable": 2}));
        // The template comes before its configuration.
        ["checksum=1", "seconds=5"].into_iter().for_each(|event| apply(&mut world, SET, event));
        for (kind, text) in [("ConfigMap", "a"), ("Secret", "pAAA")] {
            let metadata = json!({"name": "till", "namespace": "default"});
            world.create(json!({"apiVersion": "v1", "kind": kind, "metadata": metadata, "data": {"key": text}}));
        }
        ["seconds=100", "waves-approval=true"].into_iter().for_each(|event| apply(&mut world, SET, event));
        check(&mut world, SET, script, show);
        assert!(world.list("secrets").iter().filter(|it| meta::name(it).starts_with("till-")).count() <= 2);
    }
}

#[test]
fn only_trusted_namespaces_hold_an_agent_update_back() {
    for (label, event, expected) in [
        (None, "errors=a1", "Progressing 1 - - -"),
        (None, "budget", "Blocked 1 - - -"),
        (Some("dhow.dev/isolation=strict"), "errors=a1", "Progressing 1 1 - -"),
        (Some("dhow.dev/gates-updates=false"), "budget", "Progressing 1 1 - -"),
    ] {
        let mut world = tills(1, &json!({}));
        if let Some((key, value)) = label.and_then(|label| label.split_once('=')) {
            world.edit("namespaces", "default", |namespace| meta::set_label(namespace, key, value));
        }
        create(&mut world, waves::KIND, UPDATE.2, &json!({"version": "0.4.1", "waves": {"pause": "30s"}}));
        world.settle();
        let asked = request(&world.get("nodes", "", "a1").unwrap()).unwrap();
        assert_eq!(asked.namespaces, label.map(|_| Vec::new()));
        if event == "budget" {
            world.create(json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
                "metadata": {"name": "till", "namespace": "default"},
                "spec": {"minAvailable": 4, "selector": {"matchLabels": {"app": "till"}}}}));
        }
        let events = format!("ok=a1 {} seconds=40", event.replace("budget", ""));
        check(&mut world, UPDATE, &[(&events, expected)], requested);
    }
}

#[test]
fn pods_that_never_get_ready_stay_in_the_first_wave() {
    let mut world = tills(7, &json!({"maxUnavailable": 1}));
    let script = [
        ("image=bad", "Progressing bad v1 v1 v1"),
        ("seconds=30", "Halted bad v1 v1 v1"),
        ("resume seconds=70", "Halted bad bad v1 v1"),
        ("resume seconds=70", "Blocked bad bad v1 v1"),
    ];
    check(&mut world, SET, &script, images);
    let set = world.get(SET.0, SET.1, SET.2).unwrap();
    let counts = ["updatedNumberScheduled", "desiredNumberScheduled"].map(|field| set["status"][field].as_i64());
    assert_eq!((counts, condition(&set, "Waves").as_str()), ([Some(2), Some(4)], "False"));
    assert!(world.events("RolloutHalted").iter().any(|it| it.contains("a1: it did not become ready within 30s")));
}

#[test]
fn a_lost_node_is_reported_while_others_wait_for_their_update() {
    let script =
        [("waves-timeout=30m image=bad", "Progressing bad v1 v1 v1"), ("off=a1 seconds=200", "Blocked bad v1 v1 v1")];
    check(&mut tills(1, &json!({"maxUnavailable": 1})), SET, &script, images);
}

/// The requested patch version of a node, in parentheses if it may not switch.
fn requested(_: &World, node: &Tree) -> String {
    match request(node) {
        Some(request) if request.may_switch => request.version.as_str()[4..].to_owned(),
        Some(request) => format!("({})", &request.version.as_str()[4..]),
        None => "-".to_owned(),
    }
}

#[test]
fn agents_are_asked_site_by_site() {
    let scripts: [Script<'_>; 8] = [
        &[
            ("hold=a hold=c", "Progressing - - 1 -"),
            ("ok=b1 seconds=40", "Complete - - 1 -"),
            ("release=c", "Progressing - - 1 1"),
        ],
        &[
            ("", "Progressing 1 - - -"),
            ("full=a1", "Progressing 1 1 - -"),
            ("full=a2", "Progressing 1 1 1 -"),
            ("ok=b1 seconds=40", "Progressing 1 1 1 1"),
            ("ok=c1 seconds=40", "Complete 1 1 1 1"),
            ("resume", "Progressing 1 (1) 1 1"),
        ],
        &[
            ("behind=c1 window=c version=0.4.2", "Progressing 2 - - -"),
            ("installed=a1 undo", "Undoing 1 - - -"),
            ("installed=a1", "Waiting - - - -"),
        ],
        &[("", "Progressing 1 - - -"), ("relapse=a1", "Halted 1 - - -"), ("resume", "Progressing 1 1 - -")],
        &[("", "Progressing 1 - - -"), ("retry=a1 off=a1 seconds=200", "Blocked (1) - - -")],
        &[
            ("keyless=c1", "Progressing 1 - - (1)"),
            ("ok=a1 leader seconds=35", "Progressing 1 1 - (1)"),
            ("pause", "Paused 1 (1) - (1)"),
            ("resume", "Progressing 1 1 - (1)"),
            ("ok=a2", "Observing 1 1 - (1)"),
            ("seconds=40", "Progressing 1 1 1 (1)"),
            ("ok=b1 seconds=40", "Complete 1 1 1 (1)"),
            ("relapse=b1", "Halted 1 1 1 (1)"),
            ("undo", "Undoing 0 - 0 (0)"),
            ("delete", "None - - - -"),
        ],
        &[
            ("", "Progressing 1 - - -"),
            ("fail=a1", "Halted 1 - - -"),
            ("resume", "Progressing 1 - - -"),
            ("fail=a1", "Progressing 1 1 - -"),
            ("fail=a2 off=a2 seconds=60 leader", "Halted 1 1 - -"),
            ("version=0.4.2", "Progressing 2 - - -"),
            ("version=0.4.0", "Complete - - - -"),
        ],
        &[("seconds=2 rival=0.4.2", "Progressing 1 - - -"), ("delete", "None 2 - - -")],
    ];
    for (seed, script) in (1..).zip(scripts) {
        let mut world = fleet(seed);
        create(&mut world, waves::KIND, UPDATE.2, &json!({"version": "0.4.1", "waves": {"pause": "30s"}}));
        check(&mut world, UPDATE, script, requested);
    }
}
