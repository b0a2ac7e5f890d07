//! The Secrets, ConfigMaps and claims that a DaemonSet gives each node or Site.

use crate::storage::class;
use crate::waves::{apply, fleet};
use crate::world::{World, template};
use dhow_api::{Tree, meta, site};
use dhow_controllers::Propagation;
use dhow_fleet::waves::Status;
use serde_json::json;

const SET: (&str, &str, &str) = ("daemonsets.apps", "default", "till");
const CLAIMS: &str = "persistentvolumeclaims";

fn set(has_waves: bool) -> Tree {
    let mut template = template("till", "v1");
    template["metadata"]["annotations"] =
        json!({"dhow.dev/per-node": "secret/key, volume/data", "dhow.dev/per-site": "secret/key"});
    let claim = json!({"metadata": {"labels": {"keep": "me"}, "finalizers": ["example.com/never"]}, "spec": {
        "storageClassName": "local", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}});
    template["spec"]["imagePullSecrets"] = json!([{"name": "key"}]);
    template["spec"]["volumes"] = json!([{"name": "key", "secret": {"secretName": "key"}},
        {"name": "data", "ephemeral": {"volumeClaimTemplate": claim}}]);
    let annotations = json!({"dhow.dev/waves": has_waves.to_string(), "dhow.dev/waves-pause": "30s",
        "dhow.dev/waves-nodes-per-site": "2", "dhow.dev/waves-approval": "true"});
    json!({"apiVersion": "apps/v1", "kind": "DaemonSet",
        "metadata": {"name": "till", "namespace": "default", "annotations": annotations},
        "spec": {"selector": {"matchLabels": {"app": "till"}}, "template": template}})
}

fn start(seed: u64, set: Tree) -> World {
    let mut world = fleet(seed);
    world.create(class("local", "WaitForFirstConsumer", "dhow.dev/local"));
    world.create(set);
    world.settle();
    world
}

fn run(world: &mut World, events: &str) {
    for event in events.split_whitespace() {
        let (verb, value) = event.split_once('=').unwrap_or((event, ""));
        match verb {
            "add" => world.create(json!({"apiVersion": "v1", "kind": "Secret",
                "metadata": {"name": value, "namespace": "default"}, "data": {"key": "AAAA"}})),
            "edit" => world.edit("secrets", value, |secret| secret["data"]["key"] = "BBBB".into()),
            "remove" => world.delete("secrets", "default", value, Propagation::Background),
            "move" => world.edit("nodes", value, |node| meta::set_label(node, site::LABEL, "c")),
            "image" => world.edit(SET.0, SET.2, |set| {
                set["spec"]["template"]["spec"]["containers"][0]["image"] = value.into();
            }),
            "phase" => {
                let status = Status::of(&world.get(SET.0, SET.1, SET.2).unwrap()).unwrap();
                assert_eq!(status.phase.as_str(), value, "{events}: {status:?}");
            }
            "changes" => {
                let status = Status::of(&world.get(SET.0, SET.1, SET.2).unwrap()).unwrap();
                let phases: Vec<&str> = status.changes.values().map(|change| change.phase.as_str()).collect();
                assert_eq!(phases.join(","), value, "{events}: {status:?}");
            }
            "warning" => {
                let status = Status::of(&world.get(SET.0, SET.1, SET.2).unwrap()).unwrap();
                assert!(status.warnings.iter().any(|warning| warning.contains(value)), "{events}: {status:?}");
            }
            "rename" => world.edit(SET.0, SET.2, |set| {
                *set = serde_json::from_str(&set.to_string().replace("secret/key", "secret/new")).unwrap();
                set["spec"]["template"]["spec"]["imagePullSecrets"][0]["name"] = "new".into();
                set["spec"]["template"]["spec"]["volumes"][0]["secret"]["secretName"] = "new".into();
            }),
            "surge" => world.edit(SET.0, SET.2, |set| {
                set["spec"]["updateStrategy"] = json!({"rollingUpdate": {"maxUnavailable": 0, "maxSurge": 1}});
                set["spec"]["minReadySeconds"] = 100.into();
            }),
            "correct" => world.edit("secrets", value, |secret| secret["data"]["key"] = "CCCC".into()),
            "extend" => world.edit("secrets", value, |secret| secret["data"]["other"] = "DDDD".into()),
            "retire" => world.delete("nodes", "", value, Propagation::Background),
            "taint" => world.edit("nodes", value, |node| {
                node["spec"]["taints"] = json!([{"key": "retired", "effect": "NoExecute"}]);
            }),
            "tolerate" => world.edit(SET.0, SET.2, |set| {
                set["spec"]["template"]["spec"]["containers"][0]["image"] = "v2".into();
                set["spec"]["template"]["spec"]["tolerations"] = json!([{"key": "retired", "operator": "Exists"}]);
            }),
            "says" => {
                let status = Status::of(&world.get(SET.0, SET.1, SET.2).unwrap()).unwrap();
                assert!(status.changes.values().any(|change| change.message.contains(value)), "{events}: {status:?}");
            }
            "revert" => world.edit("secrets", value, |secret| secret["data"]["key"] = "AAAA".into()),
            "runs" => {
                let image = |node: &Tree| pod_on(world, meta::name(node))["spec"]["containers"][0]["image"].take();
                let images: Vec<Tree> = world.list("nodes").iter().map(image).collect();
                assert_eq!(images, value.split(',').collect::<Vec<&str>>(), "{events}");
            }
            "manual" => world.edit(SET.0, SET.2, |set| set["spec"]["updateStrategy"] = json!({"type": "OnDelete"})),
            _ => apply(world, SET, event),
        }
    }
    world.settle();
}

fn pod_on(world: &World, node: &str) -> Tree {
    let own: Vec<Tree> = world.pods().into_iter().filter(|pod| pod["spec"]["nodeName"] == node).collect();
    assert_eq!(own.len(), 1, "{node}: {:?}", world.pods());
    own[0].clone()
}

/// Runs events, and then compares the Secret of each node's Pod. `*` marks a new Pod, and `+` a copy with edited content.
fn check(world: &mut World, script: &[(&str, &str)]) {
    for (events, expected) in script {
        let before = world.pods();
        run(world, events);
        let show = |node: &Tree| {
            let pod = pod_on(world, meta::name(node));
            let name = meta::text(&pod["spec"]["volumes"][0], "secret.secretName");
            let is_new = !before.iter().any(|old| meta::uid(old) == meta::uid(&pod));
            let secret = world.get("secrets", "default", name).unwrap_or_default();
            let original = meta::annotation(&secret, "dhow.dev/copy-of");
            let is_edited = original.is_some() && secret["data"]["key"] == "BBBB";
            let name = original.unwrap_or(name);
            assert_eq!(pod["spec"]["imagePullSecrets"][0]["name"], name);
            format!(
                "{}{}{}",
                name.trim_start_matches("key."),
                if is_edited { "+" } else { "" },
                if is_new { "*" } else { "" }
            )
        };
        assert_eq!(world.list("nodes").iter().map(show).collect::<Vec<_>>().join(" "), *expected, "after `{events}`");
    }
    world.forget_counts();
    world.change_leader();
    world.settle();
    assert_eq!(["Create", "Delete"].map(|write| world.count("daemonset-controller", write)), [0, 0]);
}

#[test]
fn a_pod_follows_the_most_specific_secret_and_no_other_pod_restarts() {
    let script = [
        ("", "node.a1 node.a2 node.b1 node.c1"),
        ("add=key.node.a1", "node.a1 node.a2 node.b1 node.c1"),
        ("add=key.site.a add=key.site.b", "node.a1 site.a* site.b* node.c1"),
        // A Pod is not replaced by one that cannot start, unless it has the Secret of another Site.
        ("remove=key.site.a edit=key.node.a1", "node.a1 site.a site.b node.c1"),
        ("move=b1", "node.a1 site.a node.b1* node.c1"),
        ("add=key", "node.a1 key* key* key*"),
        ("remove=key.node.a1 add=key.node.c1", "key* key key node.c1*"),
        ("off=a1 seconds=60 add=key.site.a", "key site.a* key node.c1"),
        ("on=a1", "site.a* site.a key node.c1"),
        ("manual add=key.node.a1", "site.a site.a key node.c1"),
    ];
    check(&mut start(1, set(false)), &script);
}

#[test]
fn a_revision_pins_the_objects_of_devices() {
    let before = ("add=key.node.a1 add=key.node.b1 add=key seconds=60 phase=Complete", "node.a1 key* node.b1 key*");
    let scripts: [&[(&str, &str)]; 6] = [
        // One upgrade changes the template and the objects of all devices.
        &[
            ("edit=key.node.a1 edit=key.node.b1 image=v2 seconds=60 evict=b1", "node.a1+* key* node.b1* key"),
            ("phase=AwaitingApproval undo seconds=30 phase=Complete", "node.a1* key* node.b1 key"),
        ],
        // A change for one device needs no other Site and no approval, and an undo means the last release.
        &[
            ("image=v2 seconds=60 approve seconds=60 phase=Complete", "node.a1* key* node.b1* key*"),
            ("waves-first-sites=a edit=key.node.b1 seconds=60 phase=Complete", "node.a1 key node.b1+* key"),
            ("undo seconds=30 phase=Complete", "node.a1* key* node.b1+* key*"),
        ],
        &[
            ("edit=key.node.b1 seconds=10 crash=b1 seconds=1 changes=Halted", "node.a1 key node.b1+* key"),
            ("undo seconds=10 changes=", "node.a1 key node.b1* key"),
            // Its replacement does not get what was undone.
            ("swap=b1 seconds=60 phase=Complete", "node.a1 key node.b1* key"),
        ],
        // A new object of a Site waits for the window.
        &[
            ("window=c add=key.site.c seconds=20 changes=Waiting evict=c1", "node.a1 key node.b1 key*"),
            ("seconds=300 phase=Complete", "node.a1 key node.b1 site.c*"),
        ],
        // A device that joins during a rollout gets its own object, and the rollout does not begin again.
        &[
            ("image=v2 seconds=60 phase=AwaitingApproval", "node.a1* key* node.b1 key"),
            ("add=key.node.c2 join=c2 seconds=10 phase=AwaitingApproval", "node.a1 key node.b1 key node.c2*"),
        ],
        &[
            ("remove=key.node.b1 seconds=60 phase=Complete", "node.a1 key key* key"),
            ("remove=key seconds=60 evict=b1 phase=Complete", "node.a1 key key* key"),
        ],
    ];
    for (seed, script) in (1..).zip(scripts) {
        check(&mut start(seed, set(true)), &[&[before], script].concat());
    }
}

#[test]
fn a_release_and_the_settings_of_each_device_have_their_own_progress() {
    let before = "add=key.node.a1 add=key.node.b1 add=key.node.c1 add=key seconds=60 phase=Complete";
    let scripts: [&[(&str, &str)]; 15] = [
        // An edit neither lifts a halt nor changes the release of its device.
        &[
            ("image=v2 seconds=10 crash=a2 seconds=40 phase=Halted", "node.a1* key* node.b1 node.c1"),
            ("edit=key.node.a1 seconds=100 phase=Halted runs=v2,v2,v1,v1", "node.a1+* key node.b1 node.c1"),
            ("edit=key.node.b1 seconds=100 phase=Halted changes= runs=v2,v2,v1,v1", "node.a1+ key node.b1+* node.c1"),
        ],
        // The evidence and the approval last.
        &[
            ("waves-batch-size=1 image=v2 seconds=60 phase=AwaitingApproval", "node.a1* key* node.b1 node.c1"),
            ("edit=key.node.a1 seconds=10 crash=a1 seconds=1 phase=AwaitingApproval", "node.a1+* key node.b1 node.c1"),
            ("approve seconds=100 phase=Complete changes=Halted", "node.a1+ key node.b1* node.c1*"),
        ],
        // A bad setting does not keep a release from a shop that was closed, or an edit from another device.
        &[
            ("night=c1 seconds=60 image=v2 seconds=60 approve seconds=60", "node.a1* key* node.b1* node.c1"),
            ("edit=key.node.b1 seconds=60 changes= errors=b1", "node.a1 key node.b1+* node.c1"),
            ("on=c1 seconds=60 phase=Complete runs=v2,v2,v2,v2", "node.a1 key node.b1+ node.c1*"),
        ],
        &[
            ("edit=key.node.b1 seconds=10 crash=b1 edit=key.node.c1 seconds=60", "node.a1 key node.b1+* node.c1+*"),
            ("changes=Halted revert=key.node.b1 seconds=60 changes=", "node.a1 key node.b1* node.c1+"),
        ],
        // The edits for offline devices get their own first wave.
        &[
            ("waves-approval=false off=b1 off=c1 seconds=60", "node.a1 key node.b1 node.c1"),
            ("edit=key.node.a1 edit=key.node.b1 edit=key.node.c1 seconds=60", "node.a1+* key node.b1 node.c1"),
            ("on=b1 on=c1 seconds=5 crash=b1 seconds=60 changes=Halted", "node.a1+ key node.b1+* node.c1"),
            ("revert=key.node.b1 seconds=60 changes=Halted", "node.a1+ key node.b1* node.c1"),
            ("resume seconds=60 changes=", "node.a1+ key node.b1 node.c1+*"),
        ],
        // A change for several Sites needs an approval, and its undo leaves the release alone.
        &[
            ("image=v2 seconds=60 approve seconds=60 phase=Complete", "node.a1* key* node.b1* node.c1*"),
            ("edit=key.node.a1 edit=key.node.b1 seconds=60 changes=AwaitingApproval", "node.a1+* key node.b1 node.c1"),
            ("undo seconds=10 changes= runs=v2,v2,v2,v2", "node.a1* key node.b1 node.c1"),
            ("edit=key.node.c1 add=key.node.a2 seconds=60 approve seconds=60", "node.a1 node.a2* node.b1 node.c1+*"),
        ],
        // The nodes of a Site take their turns.
        &[
            ("waves-nodes-per-site=1 join=a3 add=key.site.a seconds=10", "node.a1 site.a* key* node.b1 node.c1"),
            ("evict=a2 evict=a3", "node.a1 site.a* key* node.b1 node.c1"),
            ("seconds=100 changes=", "node.a1 site.a site.a* node.b1 node.c1"),
        ],
        &[
            ("hold=b edit=key.node.b1 seconds=60 changes=Waiting", "node.a1 key node.b1 node.c1"),
            ("pause release=b seconds=60 changes=Paused", "node.a1 key node.b1 node.c1"),
            ("resume seconds=60 changes=", "node.a1 key node.b1+* node.c1"),
        ],
        // Once settings have worked, a fault counts against the release again.
        &[
            ("image=v2 seconds=60 edit=key.node.a1 seconds=60 changes=", "node.a1+* key* node.b1 node.c1"),
            ("errors=a1 seconds=1 approve seconds=60 phase=Halted", "node.a1+ key node.b1 node.c1"),
        ],
        // A release overtakes no edit.
        &[
            ("waves-approval=false hold=b edit=key.node.b1 image=v2 seconds=150", "node.a1* key* node.b1 node.c1*"),
            ("release=b seconds=10 runs=v2,v2,v1,v2", "node.a1 key node.b1+* node.c1"),
            ("seconds=100 phase=Complete runs=v2,v2,v2,v2", "node.a1 key node.b1+* node.c1"),
        ],
        // A release brings the corrected settings in place of its own.
        &[
            (
                "edit=key.node.a1 edit=key.node.b1 edit=key.node.c1 image=v2 seconds=60",
                "node.a1+* key* node.b1 node.c1",
            ),
            (
                "revert=key.node.b1 seconds=10 approve seconds=10 changes= runs=v2,v2,v2,v2",
                "node.a1+ key node.b1* node.c1+*",
            ),
        ],
        // An undo applies to an edit that is under way, and outlasts the next release.
        &[
            ("image=v2 seconds=60 approve seconds=60 phase=Complete", "node.a1* key* node.b1* node.c1*"),
            ("edit=key.node.b1 seconds=10 undo seconds=60 runs=v2,v2,v2,v2", "node.a1 key node.b1* node.c1"),
            ("image=v3 seconds=60 approve seconds=100 warning=undone", "node.a1* key* node.b1* node.c1*"),
        ],
        // An edit that no Pod can get is reported.
        &[("pause rename seconds=10 edit=key.node.c1 seconds=10 warning=earlier", "node.a1 key node.b1 node.c1")],
        // A failed Pod beside the old one goes when its edit is taken back or corrected.
        &[
            ("surge seconds=100 waves-timeout=10s", "node.a1 key node.b1 node.c1"),
            ("edit=key.node.b1 seconds=30 changes=Halted undo seconds=10 changes=", "node.a1 key node.b1 node.c1"),
            (
                "edit=key.node.c1 seconds=30 changes=Halted waves-timeout=30m correct=key.node.c1 seconds=200 changes=",
                "node.a1 key node.b1 node.c1*",
            ),
        ],
        // An edit just before a release is no part of it.
        &[
            ("waves-approval=false edit=key.node.c1 image=v2 seconds=10", "node.a1* key* node.b1 node.c1+*"),
            ("errors=c1 seconds=1 changes=Halted", "node.a1 key node.b1 node.c1+"),
            // The release passes the halted change, which ends when its device works with the release.
            ("seconds=150 phase=Complete changes=", "node.a1 key node.b1* node.c1+*"),
        ],
    ];
    for (seed, script) in (1..).zip(scripts) {
        let mut set = set(true);
        if seed % 2 == 0 {
            set["spec"]["updateStrategy"] = json!({"rollingUpdate": {"maxUnavailable": 0, "maxSurge": 1}});
        }
        let mut world = start(seed, set);
        run(&mut world, before);
        check(&mut world, script);
    }
}

/// A fault that could be that of either would count against neither, and the release would go on to another Site.
#[test]
fn a_working_device_never_tries_a_release_together_with_its_settings() {
    let interrupted = "edit=key.node.a1 edit=key.node.b1 seconds=55 night=b1 seconds=100 changes=";
    let scripts: [&[&str]; 5] = [
        // A lost Pod comes back with the stable release.
        &[
            "edit=key.node.a2 seconds=10 image=v2 seconds=5 evict=a2 seconds=5 runs=v2,v1,v1,v1",
            "seconds=55 runs=v2,v2,v1,v1 errors=a2 seconds=1 phase=Halted changes=",
        ],
        &[
            "edit=key.node.a2 seconds=10 image=v2 seconds=5 swap=a2 seconds=5 runs=v2,v1,v1,v1",
            "seconds=55 runs=v2,v2,v1,v1 errors=a2 seconds=1 phase=Halted changes=",
        ],
        // Settings that have worked are not on trial again.
        &[
            "waves-approval=true waves-nodes-per-site=1 edit=key.node.a2 edit=key.node.b1 seconds=60",
            "image=v2 seconds=5 evict=a2 seconds=5 runs=v2,v2,v1,v1 errors=a2 seconds=1 phase=Halted",
        ],
        // The change has completed while the device was off.
        &[
            interrupted,
            "waves-first-sites=b on=b1 image=v2 seconds=20 runs=v1,v1,v1,v1",
            "seconds=30 runs=v1,v1,v2,v1 errors=b1 seconds=1 phase=Halted",
        ],
        // A node on which the stable release cannot run has nothing to wait for.
        &[interrupted, "waves-first-sites=b on=b1 tolerate taint=b1 seconds=20 runs=v1,v1,v2,v1"],
    ];
    for (seed, script) in (1..).zip(scripts) {
        let mut world = start(seed, set(true));
        run(&mut world, "add=key.node.a1 add=key.node.a2 add=key.node.b1 add=key waves-approval=false seconds=60");
        script.iter().for_each(|events| run(&mut world, events));
    }
}

#[test]
fn bad_settings_outlast_the_replacement_of_their_device() {
    let scripts = [
        "edit=key.node.a1 seconds=10 crash=a1 seconds=60 changes=Halted swap=a1 seconds=10 changes=Halted \
         errors=a1 seconds=100 changes=Halted phase=Complete",
        // The change does not try another Site meanwhile.
        "edit=key.node.a1 edit=key.node.c1 seconds=10 swap=a1 seconds=10 errors=a1 seconds=100 changes=Halted \
         phase=Complete says=a1",
    ];
    for (seed, script) in (1..).zip(scripts) {
        let mut world = start(seed, set(true));
        run(&mut world, "add=key.node.a1 add=key.node.c1 add=key seconds=60 phase=Complete");
        check(&mut world, &[(script, "node.a1+* key key node.c1")]);
    }
}

#[test]
fn halted_changes_block_only_those_of_the_same_keys() {
    let halted = ["Halted"; 5].join(",");
    let scripts = [
        format!("extend=key.node.c3 seconds=10 changes={halted},Blocked,Observing seconds=60 changes={halted},Blocked"),
        // The correction of a broken device does not queue behind the blocked change.
        "correct=key.node.a1 seconds=10 changes=Halted,Halted,Halted,Halted,Observing,Observing".to_owned(),
        "resume seconds=100 changes=".to_owned(),
    ];
    for (seed, script) in (1..).zip(scripts) {
        let mut world = start(seed, set(true));
        run(&mut world, "add=key join=b2 join=c2 join=c3");
        for node in ["a1", "a2", "b1", "b2", "c1", "c2", "c3"] {
            run(&mut world, &format!("add=key.node.{node} seconds=60"));
        }
        for node in ["a1", "a2", "b1", "b2", "c1"] {
            run(&mut world, &format!("edit=key.node.{node} seconds=10 crash={node}"));
        }
        run(&mut world, &format!("edit=key.node.c2 seconds=60 changes={halted},Blocked says=corrected"));
        run(&mut world, &script);
    }
}

#[test]
fn a_halted_change_ends_when_its_device_is_repaired() {
    let both = "edit=key.node.a1 edit=key.node.a2 seconds=10 crash=a1 seconds=60 changes=Halted";
    let site = "join=b2 seconds=10 add=key.site.b seconds=10 crash=b1 seconds=60 changes=Halted";
    let single = "edit=key.node.a1 seconds=10 crash=a1 seconds=60 changes=Halted";
    let spread = "edit=key.node.a1 edit=key.node.c1 seconds=10 crash=a1 seconds=60 changes=Halted";
    let scripts = [
        (both, "correct=key.node.a1 seconds=120 changes="),
        (both, "retire=a1 seconds=80 changes="),
        (both, "swap=a1 seconds=120 changes="),
        (site, "add=key.node.b1 seconds=120 changes="),
        (site, "retire=b1 seconds=80 changes="),
        (single, "taint=a1 seconds=80 changes="),
        (single, "image=v2 seconds=200 changes="),
        // A new Pod has to work for a pause.
        (single, "evict=a1 seconds=15 changes=Halted seconds=80 changes="),
        (single, "evict=a1 seconds=15 errors=a1 seconds=80 changes=Halted"),
        // The other edits are probably as bad.
        (spread, "correct=key.node.a1 seconds=80 changes=Halted says=repaired resume seconds=80 changes="),
    ];
    for (seed, (failure, repair)) in (1..).zip(scripts) {
        let mut world = start(seed, set(true));
        run(&mut world, "add=key.node.a1 add=key.node.a2 add=key.node.c1 add=key seconds=60 phase=Complete");
        run(&mut world, failure);
        run(&mut world, repair);
    }
}

/// The file has the objects of a cluster of Dhow 0.6, without the status of its Pods. The shared ConfigMap and those of
/// `b1` and `c1` have changed, and the first wave has the new revision.
#[test]
fn a_rollout_of_0_6_goes_on_without_replacing_pods() {
    let mut world = fleet(1);
    let objects: Vec<Tree> = serde_json::from_str(include_str!("rollout-0.6.json")).unwrap();
    world.create(objects[0].clone());
    let mut set = world.get(SET.0, SET.1, SET.2).unwrap();
    for object in &objects[1..] {
        let text = object.to_string().replace(meta::uid(&objects[0]), meta::uid(&set));
        world.create(serde_json::from_str(&text).unwrap());
    }
    set["status"] = objects[0]["status"].clone();
    let stored = Status::of(&set).unwrap().record;
    world.update_status(set).unwrap();
    let mut replace = |events: &str| {
        let count = world.made.len();
        run(&mut world, events);
        let record = Status::of(&world.get(SET.0, SET.1, SET.2).unwrap()).unwrap().record;
        assert_eq!((&record.revision, record.attempt), (&stored.revision, stored.attempt));
        world.made.len() - count
    };
    assert_eq!(replace("seconds=30 phase=AwaitingApproval changes="), 0);
    assert_eq!(replace("approve seconds=30 phase=Complete changes="), 2);
}

#[test]
fn a_prefetch_uses_the_pull_secret_of_its_node_and_no_claim() {
    let mut world = start(3, set(false));
    world.add_node("c9", json!({"cpu": "4", "memory": "4Gi", "pods": "10"}));
    world.edit("nodes", "c9", |node| meta::set_annotation(node, "dhow.dev/volume-features", site::PREFETCH_FEATURE));
    run(&mut world, "move=c9");
    // Its agent reports nothing more, so the request stays pending.
    world.dead.insert("c9".to_owned());
    for (events, expected) in [("image=v2", "key.node.c9"), ("add=key.site.c", "key.site.c")] {
        run(&mut world, events);
        let is_request = |pod: &Tree| meta::label(pod, site::PREFETCH).is_some() && !meta::is_deleting(pod);
        let spec = world.pods().into_iter().find(is_request).unwrap()["spec"].take();
        assert_eq!((&spec["imagePullSecrets"], &spec["volumes"]), (&json!([{"name": expected}]), &Tree::Null));
    }
}

#[test]
fn claims_come_with_admitted_pods_and_outlive_the_set() {
    let mut world = fleet(4);
    world.create(class("local", "WaitForFirstConsumer", "dhow.dev/local"));
    world.refuse_pods = Some("a policy".to_owned());
    world.create(set(false));
    world.settle();
    assert_eq!(world.list(CLAIMS).len(), 0);
    world.refuse_pods = None;
    run(&mut world, "seconds=60 join=c2");
    let claims = world.list(CLAIMS);
    for (claim, node) in claims.iter().zip(["a1", "a2", "b1", "c1", "c2"]) {
        assert_eq!(meta::name(claim), format!("data.till.node.{node}"));
        assert_eq!(pod_on(&world, node)["spec"]["volumes"][1]["persistentVolumeClaim"]["claimName"], meta::name(claim));
        assert_eq!(
            (&claim["metadata"]["labels"], &claim["status"]["phase"]),
            (&json!({"keep": "me"}), &json!("Bound"))
        );
        assert!(!meta::finalizers(claim).contains(&"example.com/never"));
    }
    run(&mut world, "image=v2 seconds=30 move=a1 delete");
    assert_eq!((world.pods().len(), claims.len()), (0, 5));
    world.create(set(false));
    world.settle();
    assert_eq!((world.list(CLAIMS), world.pods().len()), (claims, 5));
}

#[test]
fn the_nodes_of_a_site_share_its_claim() {
    let mut set = set(false);
    set["spec"]["template"]["metadata"]["annotations"] = json!({"dhow.dev/per-site": "volume/data"});
    let claim = &mut set["spec"]["template"]["spec"]["volumes"][1]["ephemeral"]["volumeClaimTemplate"];
    claim["spec"]["accessModes"] = json!(["ReadWriteMany"]);
    let claims = start(5, set).list(CLAIMS);
    assert_eq!(
        claims.iter().map(meta::name).collect::<Vec<_>>(),
        ["a", "b", "c"].map(|it| format!("data.till.site.{it}"))
    );
}
