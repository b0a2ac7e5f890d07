//! The digests that the revisions of a DaemonSet with waves pin.

use crate::waves::{apply, fleet};
use crate::world::{World, template};
use dhow_api::{Tree, images, meta};
use dhow_fleet::waves::Status;
use serde_json::json;

const SET: (&str, &str, &str) = ("daemonsets.apps", "default", "till");

fn digest(digit: &str) -> String {
    format!("sha256:{}", digit.repeat(64))
}

fn pod_on(world: &World, node: &str) -> Tree {
    world.pods().into_iter().find(|pod| meta::text(pod, "spec.nodeName") == node).unwrap()
}

/// Knows `push=TAG/DIGIT`, `pulled=NODE/DIGIT` and `never=IMAGE`, besides the events of waves.
fn happen(world: &mut World, event: &str) {
    match event.split_once('=').and_then(|(verb, value)| Some((verb, value.split_once('/')?))) {
        Some(("push", (tag, digit))) => {
            let name = images::record_name(tag, "latest");
            world.put_record(images::RECORDS, &json!({"metadata": {"name": name}, "spec": {"digest": digest(digit)}}));
        }
        Some(("pulled", (node, digit))) => {
            let mut pod = pod_on(world, node);
            let image = pod["spec"]["containers"][0]["image"].clone();
            let id = format!("{}@{}", image.as_str().unwrap(), digest(digit));
            pod["status"]["containerStatuses"] = json!([{"name": "main", "image": image, "imageID": id}]);
            world.update_status(pod).unwrap();
        }
        _ if let Some(image) = event.strip_prefix("never=") => world.edit(SET.0, SET.2, |set| {
            set["spec"]["template"] = template("till", image);
            set["spec"]["template"]["spec"]["containers"][0]["imagePullPolicy"] = "Never".into();
        }),
        _ => apply(world, SET, event),
    }
}

#[test]
fn a_revision_keeps_its_digests() {
    // Events, the pins of the nodes a1, a2, b1 and c1, and the start of the warning.
    let scripts: [&[(&str, &str, &str)]; 9] = [
        &[
            ("push=v2/2 image=v2", "22--", ""),
            ("push=v2/3 seconds=40", "2222", "The tag v2 now names sha256:333333333333, but Pods keep sha256:2222"),
            ("evict=b1 leader seconds=40", "2222", "The tag"),
            ("checksum=restarted", "3322", ""),
        ],
        &[
            ("push=v1/1", "1111", ""),
            ("hold=c push=v2/2 image=v2 seconds=100", "2221", ""),
            ("push=v1/4 evict=c1", "2221", ""),
            ("undo", "1111", "The tag v1"),
        ],
        // A fixed image under the tag of an abandoned template.
        &[("push=v2/2 image=v2", "22--", ""), ("crash=a1 undo", "----", ""), ("push=v2/3 image=v2", "33--", "")],
        &[
            ("push=v2/2 image=v2", "22--", ""),
            ("crash=a1 off=a2 undo", "-2--", ""),
            ("push=v2/3 image=v2 on=a2", "33--", ""),
        ],
        // The abandoned image neither holds the fixed one back, nor stays on a node that returns late.
        &[
            ("push=v2/2 image=v2", "22--", ""),
            ("crash=a1 off=a2 seconds=60 undo", "-2--", ""),
            ("push=v2/3 image=v2", "32--", ""),
            ("seconds=100", "3233", ""),
            ("on=a2", "3333", ""),
        ],
        // Another registry, which only nodes can ask.
        &[
            ("image=r.example/v2", "----", ""),
            ("pulled=a1/5", "55--", ""),
            ("seconds=40", "5555", ""),
            ("pulled=c1/6", "5555", "Node c1 runs r.example/v2 as sha256:666666666666, not as its revision's sha256:5"),
        ],
        // Pods from before the pins keep what they run, and most of them decide for new ones.
        &[
            ("waves=false push=v1/9 pulled=a1/1 pulled=a2/2 pulled=b1/2", "----", ""),
            ("waves=true", "1222", "The tag v1"),
            ("evict=a1", "2222", "The tag v1"),
        ],
        &[
            ("push=v1/1", "1111", ""),
            ("waves=false evict=a1", "-111", ""),
            ("push=v1/2 waves=true", "1111", "The tag v1"),
        ],
        &[("push=v2/2 never=v2 seconds=100", "----", "")],
    ];
    for (seed, script) in (0..).zip(scripts) {
        let mut world = fleet(seed);
        let annotations = json!({"dhow.dev/waves": "true", "dhow.dev/waves-pause": "30s", "dhow.dev/waves-nodes-per-site": "2",
            images::PINNED: format!("v1@{}", digest("f"))});
        let mut template = template("till", "v1");
        meta::set_annotation(&mut template, images::PINNED, &format!("v1@{}", digest("e")));
        world.create(json!({"apiVersion": "apps/v1", "kind": "DaemonSet",
            "metadata": {"name": "till", "namespace": "default", "annotations": annotations},
            "spec": {"selector": {"matchLabels": {"app": "till"}}, "template": template}}));
        world.settle();
        for (events, expected, warning) in script {
            for event in events.split_whitespace() {
                happen(&mut world, event);
                world.pass(1_000);
            }
            world.settle();
            let pin = |node| images::pins(&pod_on(&world, node)).into_values().next().and_then(|it| it.chars().last());
            let found: String = ["a1", "a2", "b1", "c1"].into_iter().map(|node| pin(node).unwrap_or('-')).collect();
            let status = Status::of(&world.get(SET.0, SET.1, SET.2).unwrap()).unwrap_or_default();
            assert_eq!(found, *expected, "after `{events}`: {status:?}");
            let warnings = status.warnings.join(" ");
            assert!(
                warnings.starts_with(warning) && warnings.is_empty() == warning.is_empty(),
                "`{events}`: {warnings}"
            );
        }
    }
}
