use super::folder::{Size, TooLarge, stays_inside};
use super::results::{Action, Item, Items, Obstacle, Versions, deleted, plan_result, relative_name};
use super::start::{Step, Wait};
use super::*;
use crate::run::extras::Mount;

fn job(directory: Option<&str>, program: &str, volume: Option<&str>) -> Job {
    Job {
        name: "tool-1".to_owned(),
        image: "toolbox",
        command: vec![program.to_owned(), "a b".to_owned()],
        env: BTreeMap::new(),
        folder: directory.map(|text| Directory::parse(text).unwrap().guest),
        extras: Extras {
            args: vec!["a b".to_owned()],
            volumes: volume.iter().map(|text| Mount::parse_volume(text).unwrap()).collect(),
            ..Extras::default()
        },
    }
}

#[test]
fn the_tool_sees_the_folder_where_wasmtime_puts_it() {
    for (directory, program, volume, expected) in [
        (Some("."), "/t.wasm", None, "/"),
        (Some("."), "/.dhow-job/t.wasm", None, "/ /.dhow-job"),
        (Some("./data/"), "sh", None, "/data read-only"),
        (Some("../data"), "sh", None, "/data read-only"),
        (Some("data::."), "sh", None, "/"),
        (Some(".::/work"), "sh", Some("c:/worker"), "/worker /work read-only"),
        (None, "sh", Some("c:/cache"), "/cache read-only"),
        (Some("."), "sh", Some("c:/cache"), "refused"),
        (Some("data"), "sh", Some("c:/x/../data"), "refused"),
    ] {
        let found = job(directory, program, volume).object().map_or("refused".to_owned(), |object| {
            let container = &object["spec"]["template"]["spec"]["containers"][0];
            assert_eq!(container["args"], Tree::Null);
            let mounts = container["volumeMounts"].as_array().unwrap().iter();
            let paths = mounts.map(|mount| mount["mountPath"].as_str().unwrap());
            paths
                .chain(container["securityContext"].get("readOnlyRootFilesystem").map(|_| "read-only"))
                .collect::<Vec<_>>()
                .join(" ")
        });
        assert_eq!(found, expected, "{directory:?} {program} {volume:?}");
    }
}

#[test]
fn a_job_runs_once_and_expires_without_its_client() {
    let spec = &job(None, "sh", None).object().unwrap()["spec"];
    assert_eq!([&spec["backoffLimit"], &spec["ttlSecondsAfterFinished"], &spec["activeDeadlineSeconds"]], [0, 0, 300]);
    assert_eq!(renewal(Duration::from_secs(1000))["spec"]["activeDeadlineSeconds"], 1300);
}

#[test]
fn any_file_name_gives_a_valid_name() {
    let long = format!("{}.{}", "a".repeat(47), "b".repeat(40));
    for (tool, stem) in [("My_Tool", "my-tool"), ("ツール", "job"), (long.as_str(), &long[..47])] {
        assert_eq!(Job::name_for(tool, 255), format!("{stem}-000000ff"));
    }
}

#[test]
fn a_folder_has_limits() {
    let limit = Size { bytes: 10, entries: 2 };
    for (files, expected) in [
        (&[4, 6][..], Ok(())),
        (&[4, 7], Err(TooLarge::Bytes(10))),
        (&[1, u64::MAX], Err(TooLarge::Bytes(10))),
        (&[0, 0, 0], Err(TooLarge::Entries(2))),
    ] {
        let mut size = Size::default();
        assert_eq!(files.iter().try_for_each(|bytes| size.add(*bytes, limit)), expected);
    }
}

#[test]
fn no_link_or_name_leaves_the_folder() {
    for (link, target, expected) in [
        ("a", "b", true),
        ("d/a", "../b", true),
        ("a", "../b", false),
        ("d/a", "x/../../..", false),
        ("a", "/b", false),
    ] {
        assert_eq!(stays_inside(Path::new(link), Path::new(target)), expected, "{link} -> {target}");
    }
    for (name, expected) in
        [("./", Some("")), ("./a//b/", Some("a/b")), ("../a", None), ("a/../b", None), ("/etc/a", None)]
    {
        assert_eq!(relative_name(Path::new(name)).ok(), expected.map(PathBuf::from), "{name}");
    }
}

#[test]
fn a_result_replaces_only_what_the_tool_has_seen() {
    let [old, new, edited] = [1, 2, 3].map(|byte| Item::File([byte; 32]));
    let link = Item::Link("x".into());
    let directory = Item::Directory;
    let withhold = Action::Withhold;
    for (path, sent, result, local, expected) in [
        ("a", None, &new, None, Action::Write),
        ("a", None, &directory, None, Action::Write),
        ("a", Some(&old), &new, Some(&old), Action::Write),
        ("a", Some(&link), &new, Some(&link), Action::Write),
        ("a", None, &new, Some(&new), Action::Nothing),
        ("a", None, &directory, Some(&directory), Action::Nothing),
        ("a", Some(&old), &new, Some(&edited), withhold(Obstacle::Changed)),
        ("a", Some(&old), &new, Some(&link), withhold(Obstacle::Changed)),
        ("a", Some(&old), &new, None, withhold(Obstacle::Changed)),
        ("a", None, &new, Some(&edited), withhold(Obstacle::Unseen)),
        ("a", Some(&old), &directory, Some(&old), withhold(Obstacle::InTheWay)),
        ("a", Some(&directory), &new, Some(&directory), withhold(Obstacle::InTheWay)),
        ("a", None, &link, None, withhold(Obstacle::Link)),
        ("sub/.git/hooks/pre-commit", None, &new, None, withhold(Obstacle::Repository)),
    ] {
        let versions = Versions { sent, result, local, is_read_only: false, has_other_log: false };
        assert_eq!(plan_result(Path::new(path), versions), expected, "{path} {versions:?}");
    }
}

#[test]
fn a_deleted_directory_comes_after_its_content() {
    let items = |names: &str| -> Items { names.split(' ').map(|name| (name.into(), Item::Directory)).collect() };
    let sent = items("a a/b a/b/c d d/e f");
    let returned = items("d f g");
    let found: Vec<_> = deleted(&sent, &returned).map(|(path, _)| path.to_str().unwrap()).collect();
    assert_eq!(found, ["d/e", "a/b/c", "a/b", "a"]);
}

#[test]
fn variables_are_not_expanded() {
    let job = Job { env: [("A".to_owned(), "$$ $(B)".to_owned())].into(), ..job(None, "sh", None) };
    assert_eq!(job.pod()["containers"][0]["env"][0]["value"], "$$$$ $$(B)");
}

#[test]
fn a_pod_that_does_not_start_gives_its_reason() {
    let state = |state: Tree| json!({"status": {"containerStatuses": [{"state": state}]}});
    let event = |version: u32, kind: &str| json!({"metadata": {"resourceVersion": version.to_string()}, "type": kind, "message": "why"});
    let unscheduled =
        json!({"status": {"conditions": [{"type": "PodScheduled", "status": "False", "message": "why"}]}});
    let creating = state(json!({"waiting": {"reason": "ContainerCreating"}}));
    let evicted = json!({"status": {"phase": "Failed", "reason": "Evicted", "message": "why"}});
    for (pod, events, expected) in [
        (state(json!({"running": {}})), vec![event(1, "Warning")], "runs"),
        (Tree::Null, vec![event(1, "Warning")], "tell wait 31: why"),
        (unscheduled, vec![], "tell wait 31: why"),
        (state(json!({"waiting": {"reason": "Bad", "message": "why"}})), vec![], "tell wait 31: Bad: why"),
        (creating.clone(), vec![event(10, "Warning"), event(9, "Normal")], "tell wait 31: why"),
        (
            creating,
            vec![event(9, "Warning"), event(10, "Normal")],
            "wait wait wait 241: no node has started it in 240 s",
        ),
        (evicted, vec![], "0: Evicted: why"),
    ] {
        let mut wait = Wait::default();
        let mut steps = Vec::new();
        for seconds in [0, 30, 31, 241] {
            let step = wait.observe(Duration::from_secs(seconds), &pod, &events);
            steps.push(match &step {
                Step::Running => "runs".to_owned(),
                Step::Continue => "wait".to_owned(),
                Step::Tell(_) => "tell".to_owned(),
                Step::GiveUp(why) => format!("{seconds}: {why}"),
            });
            if matches!(step, Step::Running | Step::GiveUp(_)) {
                break;
            }
        }
        assert_eq!(steps.join(" "), expected, "{pod}");
    }
}
