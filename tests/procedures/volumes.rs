//! Tests snapshots, clones, and backups with volumes.

use crate::backups::backups_in;
use crate::harness::{eventually, launcher, shared_code, text};
use crate::machine::{Machine, runtime};
use dhow_testing::{CommandExt as _, Seaweed, SharedCode};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

/// Appends to `a` and then to `z` for ever. A copy that is not of one instant reads `big` between the two.
const WRITER: &str = "seq 600000 > /v/big; sha256sum /v/big > /v/sum; mkdir /v/d; ln -s ../sum /v/d/link
    echo x >> /v/a; echo x >> /v/z; echo started >&2; while true; do echo x >> /v/a; echo x >> /v/z; done";
const READER: &str = "sha256sum /v/big; cat /v/d/link; wc -c < /v/a; wc -c < /v/z";

/// The time that an agent allows for a compilation.
const COMPILE_TIMEOUT: Duration = Duration::from_secs(300);

/// Compiles the toolbox for all tests. Agents compile at a low priority, so on a busy machine that takes longer than a
/// step of a test may.
fn compile_toolbox(shared: &SharedCode) {
    let dir = tempfile::tempdir().unwrap();
    let server = Machine::server(dir.path(), "a", &[]).started();
    let agent = server.agent("n1").started();
    server.apply(&claim("any", "local", Value::Null));
    start(&server, "any", ("any", "n1"), "true");
    let began = Instant::now();
    while !server.dhow(&["get", "pod", "any", "-o", "jsonpath={.status.phase}"]).contains("Succeeded") {
        assert!(began.elapsed() < COMPILE_TIMEOUT, "{}", server.dhow(&["describe", "pod", "any"]));
        std::thread::sleep(Duration::from_millis(500));
    }
    shared.add_from(&agent.data.join("compiled"), "").unwrap();
}

/// Starts an agent that has the toolbox compiled.
pub(crate) fn agent(server: &Machine, name: &str) -> Machine {
    stopped_agent(server, name).started()
}

fn stopped_agent(server: &Machine, name: &str) -> Machine {
    let (agent, shared) = (server.agent(name), shared_code("toolbox"));
    let compiled = agent.data.join("compiled");
    if !shared.copy_to(&compiled).unwrap() {
        compile_toolbox(&shared);
        assert!(shared.copy_to(&compiled).unwrap());
    }
    agent
}

pub(crate) fn claim(name: &str, class: &str, source: Value) -> Value {
    let spec = json!({"storageClassName": class, "accessModes": ["ReadWriteOnce"], "dataSource": source,
        "resources": {"requests": {"storage": "16Mi"}}});
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec})
}

fn from_snapshot(name: &str) -> Value {
    json!({"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": name})
}

/// Starts a script on a node, with a claim at `/v`.
fn start(server: &Machine, name: &str, (claim, node): (&str, &str), script: &str) {
    let container = json!({"name": "c", "image": "dhow.dev/toolbox", "command": ["sh", "-c", script],
        "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
    let spec = json!({"nodeSelector": {"kubernetes.io/hostname": node}, "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 0, "containers": [container],
        "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": claim}}]});
    server.apply(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}));
}

/// Waits for a script's end, deletes its Pod and returns its output.
#[track_caller]
fn finish(server: &Machine, name: &str) -> String {
    server.shows(&["get", "pod", name, "-o", "jsonpath={.status}"], "Succeeded");
    let log = server.dhow(&["logs", name]);
    server.dhow(&["delete", "pod", name]);
    log
}

#[track_caller]
pub(crate) fn run(server: &Machine, at: (&str, &str), script: &str) -> String {
    start(server, at.0, at, script);
    finish(server, at.0)
}

/// Checks the output of [`READER`].
#[track_caller]
fn is_of_one_instant(log: &str) {
    let [sum, stored_sum, first, last] = log.lines().collect::<Vec<_>>()[..] else { panic!("{log}") };
    let [first, last] = [first, last].map(|bytes| bytes.trim().parse::<u64>().unwrap());
    assert!(sum == stored_sum && last > 0 && [last, last + 2].contains(&first), "{log}");
}

pub(crate) fn client_of(server: &Machine) -> dhow_client::Client {
    dhow_client::Client::new(dhow_client::Config::from_kubeconfig(&server.kubeconfig()).unwrap()).unwrap()
}

fn count(dir: &Path) -> usize {
    fs::read_dir(dir).map_or(0, Iterator::count)
}

#[test]
fn snapshots_and_clones_of_volumes_in_use_are_of_one_instant() {
    let dir = tempfile::tempdir().unwrap();
    let mut server = Machine::server(dir.path(), "a", &[]).started();
    let agents = ["n1", "n2"].map(|name| agent(&server, name));
    for (class, other) in [("local", "replicated"), ("replicated", "local")] {
        let [writer, restored, clone] = ["writer", "restored", "clone"].map(|name| format!("{name}-{class}"));
        server.apply(&claim(class, class, Value::Null));
        start(&server, &writer, (class, "n1"), WRITER);
        server.shows(&["logs", &writer], "started");
        server.apply(&json!({"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot",
            "metadata": {"name": class}, "spec": {"source": {"persistentVolumeClaimName": class}}}));
        server.apply(&claim(&restored, other, from_snapshot(class)));
        server.apply(&claim(&clone, class, json!({"kind": "PersistentVolumeClaim", "name": class})));
        start(&server, &restored, (&restored, "n2"), READER);
        start(&server, &clone, (&clone, "n1"), READER);
        is_of_one_instant(&finish(&server, &clone));
        server.dhow(&["delete", "pod", &writer]);
        is_of_one_instant(&finish(&server, &restored));
        server.shows(&["get", "vs", class, "-o", "jsonpath={.status.readyToUse} {.status.restoreSize}"], "true 16Mi");
    }

    let snapshots = agents[0].data.join("snapshots");
    server.dhow(&["delete", "vs", "replicated"]);
    eventually(|| (count(&snapshots) == 1).then_some(()).ok_or("the snapshot is not removed".to_owned()));
    fs::remove_dir_all(&snapshots).unwrap();
    server.apply(&claim("lost", "local", from_snapshot("local")));
    start(&server, "lost", ("lost", "n2"), READER);
    server.shows(&["describe", "pvc", "lost"], "node n1: the data of snapshot");
    assert_eq!(server.dhow(&["get", "pvc", "lost", "-o", "jsonpath={.status.phase}"]).trim(), "Pending");
    server.kill();
    server.start();
    let status = "jsonpath={.status.readyToUse} {.status.error.message}";
    server.shows(&["get", "vs", "local", "-o", status], "false node n1 has no snapshot");
}

#[test]
fn damaged_volumes_and_snapshots_are_refused_and_restored_in_place() {
    let dir = tempfile::tempdir().unwrap();
    let server = Machine::server(dir.path(), "a", &[]).started();
    let [n1, _n2] = ["n1", "n2"].map(|name| agent(&server, name));
    let file = dir.path().join("backup").display().to_string();
    for class in ["local", "replicated"] {
        server.apply(&claim(class, class, Value::Null));
        run(&server, (class, "n1"), "echo monday > /v/day");
    }
    server.dhow(&["backup", &file, "--volumes"]);
    for class in ["local", "replicated"] {
        start(&server, "user", (class, "n1"), "echo friday > /v/day; echo started; sleep 3600");
        server.shows(&["logs", "user"], "started");
        let name = format!("default/{class}");
        let replace = || server.try_dhow(&["restore", &file, "--volumes", "--claim", &name, "--replace"]);
        assert!(replace().unwrap_err().contains("a Pod still uses"));
        server.dhow(&["delete", "pod", "user"]);
        assert!(eventually(replace).contains("restored on node n1"));
        assert_eq!(run(&server, (class, "n1"), "cat /v/day"), "monday\n");
    }
    let aside = fs::read_dir(n1.data.join("volumes/.replication/set-aside")).unwrap();
    assert_eq!(aside.map(|it| fs::read(it.unwrap().path().join("day")).unwrap()).collect::<Vec<_>>(), [b"friday\n"; 2]);

    server.apply(&json!({"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot",
        "metadata": {"name": "s"}, "spec": {"source": {"persistentVolumeClaimName": "local"}}}));
    server.shows(&["get", "vs", "s", "-o", "jsonpath={.status.readyToUse}"], "true");
    let snapshot = fs::read_dir(n1.data.join("snapshots")).unwrap().next().unwrap().unwrap().path();
    fs::write(snapshot.join("day"), "mon").unwrap();
    server.apply(&claim("restored", "local", from_snapshot("s")));
    start(&server, "restored", ("restored", "n1"), "true");
    server.shows(&["describe", "pvc", "restored"], "the file \"day\" was damaged");

    // A directory that is copied back is served only once the administrator says that it is complete.
    let volume = server.dhow(&["get", "pvc", "local", "-o", "jsonpath={.spec.volumeName}"]);
    let data = n1.data.join("volumes").join(volume.trim());
    fs::remove_dir_all(&data).unwrap();
    fs::create_dir(&data).unwrap();
    start(&server, "waiting", ("local", "n1"), "cat /v/day");
    server.shows(&["describe", "pod", "waiting"], "was replaced");
    fs::write(data.join("day"), "copied\n").unwrap();
    fs::remove_file(n1.data.join("volumes/.replication/identities").join(volume.trim())).unwrap();
    assert_eq!(finish(&server, "waiting"), "copied\n");

    // A claim that is applied again has another PersistentVolume.
    server.dhow(&["delete", "pvc", "local"]);
    server.apply(&claim("local", "local", Value::Null));
    let replace = ["restore", &file, "--volumes", "--claim", "default/local", "--replace"];
    assert!(server.try_dhow(&replace).unwrap_err().contains("the claim has no volume yet"));
    run(&server, ("local", "n1"), "true");
    eventually(|| server.try_dhow(&replace));
    assert_eq!(run(&server, ("local", "n1"), "cat /v/day"), "monday\n");
}

#[test]
fn a_running_container_can_use_an_expansion() {
    let dir = tempfile::tempdir().unwrap();
    let server = Machine::server(dir.path(), "a", &[]).started();
    let _agent = agent(&server, "n1");
    let mut data = claim("data", "replicated", Value::Null);
    data["spec"]["resources"]["requests"]["storage"] = "16Ki".into();
    server.apply(&data);
    let script = "seq 20000 > /tmp/f; until cp /tmp/f /v/f; do echo refused; sleep 0.2; done";
    start(&server, "writer", ("data", "n1"), script);
    server.shows(&["logs", "writer"], "refused");
    server.apply(&claim("data", "replicated", Value::Null));
    finish(&server, "writer");
}

#[test]
fn the_volumes_of_a_lost_cluster_are_restored_from_s3_on_other_machines() {
    let dir = tempfile::tempdir().unwrap();
    let Some(s3) = Seaweed::start(&dir.path().join("s3")) else { return };
    let credentials =
        vec![("AWS_ACCESS_KEY_ID", Seaweed::ACCESS_KEY.into()), ("AWS_SECRET_ACCESS_KEY", Seaweed::SECRET_KEY.into())];
    let mut old = Machine::server(dir.path(), "old", &[]).started();
    old.env.clone_from(&credentials);
    let [mut n1, mut n2] = ["n1", "n2"].map(|name| agent(&old, name));
    let volumes = [("one", "local", "n1"), ("two", "local", "n2"), ("both", "replicated", "n1")];
    let sums = volumes.map(|(name, class, node)| {
        old.apply(&claim(name, class, Value::Null));
        run(&old, (name, node), &format!("echo {name} > /v/data; seq 450000 >> /v/data; sha256sum /v/data"))
    });
    let plain = dir.path().join("plain").display().to_string();
    let names_the_claims = |server: &Machine, args: &[&str]| {
        let output = launcher().client(server.kubeconfig()).args(args).output_in_time().unwrap();
        let warning = "omits the data of claim default/both; claim default/one; claim default/two; to include it";
        assert!(output.status.success() && text(&output.stderr).contains(warning), "{args:?}: {output:?}");
    };
    names_the_claims(&old, &["backup", &plain]);
    names_the_claims(&old, &["backup", "verify", &plain]);
    assert!(old.shows(&["status"], "3 claims (default/both, default/one, default/two)").contains("--backup-volumes"));

    let url = format!("{}/prod/all.dhow-backup", s3.url());
    old.dhow(&["backup", &url, "--volumes"]);
    eventually(|| old.try_dhow(&["status"]).and_then(|it| if it.contains("Backups omit") { Err(it) } else { Ok(()) }));
    assert_eq!(old.dhow(&["restore", &url, "--volumes"]).matches(": kept").count(), 3);

    // A claim that has lost commits is saved beside its backup. Its node withdraws this false report after a while.
    let runtime = runtime();
    let set_conditions = |conditions: Value| {
        let path = "/api/v1/namespaces/default/persistentvolumeclaims/two/status";
        let patch = json!({"status": {"conditions": conditions}});
        runtime.block_on(client_of(&old).patch(path, dhow_client::PatchType::Merge, &patch)).unwrap();
    };
    let error = eventually(|| {
        set_conditions(json!([{"type": "Damaged", "status": "True", "reason": "CommitsLost"}]));
        old.try_dhow(&["backup", &plain, "--volumes"]).map_or_else(Ok, Err)
    });
    assert!(error.contains("default/two: it may have lost commits") && error.contains("was not replaced"), "{error}");
    let beside = format!("{plain}.after-damage");
    assert!(old.dhow(&["backup", "verify", &beside]).contains("3 volumes"));
    old.dhow(&["backup", &beside, "--volumes"]);
    set_conditions(Value::Null);

    // One volume cannot be read. The rest is kept, but replaces no earlier backup.
    let [file, whole] = ["partial", "whole"].map(|name| dir.path().join(name).display().to_string());
    fs::write(&whole, "earlier").unwrap();
    old.dhow(&["backup", &whole, "--volumes"]);
    let volume = old.dhow(&["get", "pvc", "one", "-o", "jsonpath={.spec.volumeName}"]);
    let (data, aside) = (n1.data.join("volumes").join(volume.trim()), dir.path().join("aside"));
    fs::rename(&data, &aside).unwrap();
    fs::write(&data, "no directory").unwrap();
    let named = "1 of the volumes cannot be read: claim default/one: node n1: ";
    let last_backup = || {
        let status = old.try_dhow(&["status"]).unwrap_or_else(|error| error);
        status.lines().find(|line| line.starts_with("last backup")).unwrap().rsplit(',').next().unwrap().to_owned()
    };
    let whole_size = last_backup();
    for place in [&url, &whole] {
        let error = old.try_dhow(&["backup", place, "--volumes"]).unwrap_err();
        assert!(error.contains(named) && error.contains("was not replaced"), "{error}");
        assert!(old.dhow(&["backup", "verify", place]).contains("3 volumes"));
        assert!(old.try_dhow(&["backup", "verify", &format!("{place}.incomplete")]).unwrap_err().contains(named));
    }
    assert_eq!(last_backup(), whole_size, "an incomplete backup counts as the last");
    assert!(old.try_dhow(&["backup", &file, "--volumes"]).unwrap_err().contains(named));
    let error = old.try_dhow(&["restore", &file, "--volumes"]).unwrap_err();
    assert!(error.contains("default/one: not restored: the backup skipped it"), "{error}");

    old.shows(&["status"], "1 claim (default/one)");

    // With the flag, the backup replaces the earlier one, and keeps that volume from it.
    let kept = dir.path().join("kept").display().to_string();
    fs::copy(&whole, &kept).unwrap();
    for place in [&url, &kept] {
        old.dhow(&["backup", place, "--volumes", "--skip-unavailable"]);
        assert!(old.dhow(&["backup", "verify", place, "--skip-unavailable"]).contains("3 volumes"));
        assert!(old.try_dhow(&["backup", "verify", place]).unwrap_err().contains("only earlier data for 1 of"));
    }

    // An automatic backup says what it lacks, and keeps only the last backup with that volume.
    let uid = old.dhow(&["get", "namespace", "kube-system", "-o", "jsonpath={.metadata.uid}"]);
    let created = old.dhow(&["get", "pv", volume.trim(), "-o", "jsonpath={.metadata.creationTimestamp}"]);
    let created = created.trim();
    let earlier = [(-1000, &whole), (0, &whole), (1000, &file)].map(|(ms, source)| {
        let time = dhow_types::Time::parse(created).unwrap().shifted(ms).to_rfc3339().replace(['-', ':'], "");
        let key = format!("auto/old-{}/{time}.dhow-backup", &uid[..8]);
        s3.curl(&key, &["--upload-file", source]).unwrap();
        key
    });
    old.kill();
    names_the_claims(&old, &["backup", &plain, "--data-dir", old.dir()]);
    fs::remove_file(old.data.join("server/backups/with-volumes.json")).unwrap();
    old.set_options(&["--backup-s3-url", &format!("{}/auto", s3.url()), "--backup-volumes", "--backups-kept", "1"]);
    old.start();
    let status = old.shows(&["status"], named);
    assert!(status.contains(&format!("default/one: last copy from {created}")), "{status}");
    let keys = backups_in(&s3);
    assert_eq!((keys.len(), earlier.map(|key| keys.contains(&key))), (4, [false, true, false]));
    let latest = format!("{}/{}", s3.url(), keys[1]);
    let restore = |server: &Machine, more: &[&str]| {
        server.dhow(&[&["restore", &latest, "--volumes", "--claim", "default/one"], more].concat())
    };

    // An offline node is no failure of the backup. Its volume is fetched when it returns, also after a restart.
    n1.kill();
    old.start();
    assert!(!old.shows(&["status"], "default/one: last copy from").contains("is incomplete"));
    fs::remove_file(&data).unwrap();
    fs::rename(&aside, &data).unwrap();
    fs::write(data.join("late"), "").unwrap();
    n1.start();
    old.logs("uploaded a skipped volume");
    eventually(|| old.try_dhow(&["status"]).and_then(|it| if it.contains("default/one") { Err(it) } else { Ok(()) }));
    fs::remove_file(data.join("late")).unwrap();
    restore(&old, &["--replace"]);
    assert!(data.join("late").exists());
    // Without an intact late copy, the restore goes back to the earlier backup.
    s3.curl(&backups_in(&s3)[2], &["--request", "PUT", "--data-binary", "x"]).unwrap();
    assert!(restore(&old, &[]).contains(&format!("its backup is from {created}")));
    old.set_options(&[]);

    // A manual backup fails without a node.
    n2.destroy();
    old.start();
    eventually(|| {
        let error = old.try_dhow(&["backup", &file, "--volumes"]).unwrap_err();
        if error.contains("1 of the volumes cannot be read: claim default/two") { Ok(()) } else { Err(error) }
    });
    // As if the node had failed before it reported the volume's first use.
    let volume = old.dhow(&["get", "pvc", "two", "-o", "jsonpath={.spec.volumeName}"]);
    let is_marked = |server: &Machine| {
        server.dhow(&["get", "pv", volume.trim(), "-o", "jsonpath={.metadata.annotations}"]).contains("volume-created")
    };
    let client = client_of(&old);
    let path = format!("/api/v1/persistentvolumes/{}", volume.trim());
    let unmark = json!({"metadata": {"annotations": {"dhow.dev/volume-created": null}}});
    runtime.block_on(client.patch(&path, dhow_client::PatchType::Merge, &unmark)).unwrap();
    assert!(!is_marked(&old));
    fs::remove_file(&file).unwrap();
    old.dhow(&["backup", &file, "--volumes", "--skip-unavailable"]);

    // A claim is deleted while a backup waits for its reader, in an image that exceeds all buffers.
    old.dhow(&["delete", "pvc", "two"]);
    old.push_image(12 << 20);
    let request = client.stream(dhow_client::Method::GET, "/dhow/v1/backup?volumes=all", "*/*", None);
    let body = runtime.block_on(request).unwrap().into_body();
    old.dhow(&["delete", "pvc", "one"]);
    eventually(|| (!data.exists()).then_some(()).ok_or("the volume is not removed".to_owned()));
    fs::write(&whole, runtime.block_on(body.collect()).unwrap().to_bytes()).unwrap();
    old.dhow(&["backup", "verify", &whole]);
    assert!(old.dhow(&["restore", &whole, "--volumes"]).contains("default/one: left out, because it was deleted"));
    n1.destroy();
    old.destroy();
    old.dhow(&["restore", &file, "--data-dir", old.dir()]);
    assert!(is_marked(&old.started()));

    let mut new = Machine::server(dir.path(), "new", &[]);
    new.env = credentials;
    new.dhow(&["restore", &url, "--data-dir", new.dir()]);
    new.start();
    let error = new.try_dhow(&["restore", &url, "--volumes"]).unwrap_err();
    assert!(error.contains("run `dhow node remove n2`") && error.contains("3 of the volumes"), "{error}");
    for name in ["n1", "n2"] {
        new.dhow(&["node", "remove", name]);
    }
    let _agents = ["n1", "n3"].map(|name| agent(&new, name));
    start(&new, "early", ("one", "n1"), "sha256sum /v/data");
    new.shows(&["describe", "pod", "early"], "is missing on this node");

    // A damaged part leaves nothing on the node.
    let mut bytes = fs::read(&file).unwrap();
    let at = bytes.len() - 6;
    bytes[at] ^= 1;
    fs::write(&file, bytes).unwrap();
    let error = new.try_dhow(&["restore", &file, "--volumes", "--as-snapshots", "x", "--node", "n3"]).unwrap_err();
    assert!(error.contains("the backup is damaged"), "{error}");
    assert!(error.contains("default/two: not restored: the backup skipped it"), "{error}");
    assert_eq!(count(&dir.path().join("n3/snapshots")), 1);

    let restored = new.dhow(&["restore", &url, "--volumes", "--node", "n3"]);
    assert!(
        restored.contains("one: restored on node n1 (its backup is from ")
            && restored.contains("two: restored on node n3"),
        "{restored}"
    );
    assert_eq!(run(&new, ("two", "n3"), "sha256sum /v/data"), sums[1]);
    assert_eq!(run(&new, ("both", "n1"), "sha256sum /v/data"), sums[2]);
    assert_eq!(finish(&new, "early"), sums[0]);
}

/// Returns the commands and the configuration file of the guide's recovery, with its examples replaced.
fn recovery_guide(replacements: &[(&str, &str)]) -> (Vec<String>, String) {
    let guide = include_str!("../../docs/operate/backup.md");
    let section = guide.split("\n## ").find(|it| it.starts_with("Restore a cluster of several machines")).unwrap();
    assert_eq!(section.lines().filter(|line| line.starts_with(char::is_numeric)).count(), 5);
    let section = replacements.iter().fold(section.to_owned(), |text, (example, own)| text.replace(example, own));
    let commands = section.lines().filter_map(|line| line.strip_prefix("   dhow ")).map(str::to_owned).collect();
    let config = section.split("EOF").nth(1).unwrap().lines().map(|line| format!("{}\n", line.trim())).collect();
    (commands, config)
}

#[test]
fn the_five_steps_of_the_guide_recover_from_the_loss_of_machines() {
    let dir = tempfile::tempdir().unwrap();
    let Some(s3) = Seaweed::start(&dir.path().join("s3")) else { return };
    let mut server = Machine::server(dir.path(), "a", &[]).started();
    server.env =
        vec![("AWS_ACCESS_KEY_ID", Seaweed::ACCESS_KEY.into()), ("AWS_SECRET_ACCESS_KEY", Seaweed::SECRET_KEY.into())];
    let [mut n1, mut n2] = ["n1", "n2"].map(|name| agent(&server, name));
    let volumes = [("one", "local", "n1"), ("both", "replicated", "n1"), ("closed", "local", "n2")];
    for (name, class, node) in volumes {
        server.apply(&claim(name, class, Value::Null));
        run(&server, (name, node), "echo monday > /v/day");
    }
    server.shows(&["describe", "pvc", "both"], "InSync");
    let _survivor = agent(&server, "n3");
    server.apply(&claim("kept", "local", Value::Null));
    for (name, node) in [("kept", "n3"), ("closed", "n2")] {
        start(&server, name, (name, node), "echo monday > /v/day; sleep 3600");
        server.shows(&["get", "pod", name], "1/1");
    }

    // The newest backup is damaged, and the shop n2 is closed during the one before.
    let uid = server.dhow(&["get", "namespace", "kube-system", "-o", "jsonpath={.metadata.uid}"]);
    let key = |day: u8| format!("prod/a-{}/2026010{day}T000000Z.dhow-backup", &uid[..8]);
    let bucket = format!("{}/prod", s3.url());
    server.dhow(&["backup", &format!("{}/{}", s3.url(), key(1)), "--volumes"]);
    run(&server, ("one", "n1"), "echo tuesday > /v/day");
    n2.destroy();
    // Otherwise the backup would wait for the end of n2's connection.
    server.start();
    for node in ["n1", "n3"] {
        server.logs(&format!("node connected node=\"{node}\""));
    }
    server.dhow(&["backup", &format!("{}/{}", s3.url(), key(2)), "--volumes", "--skip-unavailable"]);
    s3.curl(&key(3), &["--request", "PUT", "--data-binary", "x"]).unwrap();
    server.dhow(&["exec", "kept", "--", "sh", "-c", "echo friday > /v/day"]);
    server.destroy();
    n1.destroy();

    let (commands, config) = recovery_guide(&[
        ("https://s3.example.com/BUCKET/PREFIX", &bucket),
        ("/var/lib/dhow", server.dir()),
        ("192.168.1.40:6443", &server.address.to_string()),
    ]);
    let [restore, token, status] = &commands[..] else { panic!("{commands:?}") };
    let mut command = launcher().client(server.kubeconfig());
    let output = command.envs(server.env.iter().cloned()).args(restore.split(' ')).output_in_time().unwrap();
    let said = text(&output.stdout) + &text(&output.stderr);
    for expected in [
        format!("passed over `{}/{}`", s3.url(), key(3)),
        format!("chose: {}/{}", s3.url(), key(2)),
        "claim default/closed: its copy is from 2026-01-01".to_owned(),
        "volumes: 4;".to_owned(),
    ] {
        assert!(output.status.success() && said.contains(&expected), "{expected}: {said}");
    }
    fs::write(server.data.join("config.yaml"), config).unwrap();
    server.start();
    assert!(server.dhow(&["get", "node", "n2"]).contains("NotReady"));
    assert!(server.dhow(&["get", "pod", "closed"]).contains("0/1"));
    // Until its node counts as lost, the Pod may just have kept running.
    let patch = json!({"metadata": {"labels": {"app": "shop"}}});
    let path = "/api/v1/namespaces/default/pods/closed";
    runtime().block_on(client_of(&server).patch(path, dhow_client::PatchType::Merge, &patch)).unwrap();
    server.apply(&json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "shop"},
        "spec": {"selector": {"app": "shop"}, "ports": [{"port": 80}]}}));
    let ready = "jsonpath={.items[*].endpoints[*].conditions.ready}";
    server.shows(&["get", "endpointslices", "-l", "kubernetes.io/service-name=shop", "-o", ready], "true");
    server.shows(&["get", "pod", "kept"], "1/1");

    let replace = |server: &Machine, name: &str| {
        let mut agent = stopped_agent(server, name);
        let token = server.dhow(&token.replace("edge-1", name).split(' ').collect::<Vec<_>>());
        agent.env = vec![("DHOW_TOKEN", token.trim().into())];
        agent.started()
    };
    let awaited = |server: &Machine, count: usize| {
        eventually(|| {
            let said = text(&launcher().client(server.kubeconfig()).arg(status).output_in_time().unwrap().stdout);
            if said.matches("has not been restored yet").count() == count { Ok(said) } else { Err(said) }
        })
    };
    let _n1 = replace(&server, "n1");
    start(&server, "one", ("one", "n1"), "cat /v/day");
    server.shows(&["get", "pod", "one", "-o", "jsonpath={.metadata.annotations}"], "dhow.dev/volume-restored");
    assert_eq!(finish(&server, "one"), "tuesday\n");
    assert_eq!(awaited(&server, 2).matches("waits for node n2 to return or be replaced").count(), 2);
    server.kill();
    server.start();
    let _n2 = replace(&server, "n2");
    awaited(&server, 0);
    server.dhow(&["delete", "pod", "closed", "kept"]);
    for (at, day) in [(("both", "n1"), "monday\n"), (("closed", "n2"), "monday\n"), (("kept", "n3"), "friday\n")] {
        assert_eq!(run(&server, at, "cat /v/day"), day, "{at:?}");
    }
    server.logs("uploaded a backup");
    eventually(|| (!server.data.join("server/restore").exists()).then_some(()).ok_or("its list stays".to_owned()));
}

#[test]
fn a_directory_of_manual_backups_is_restored_and_no_longer_needed() {
    let dir = tempfile::tempdir().unwrap();
    let mut server = Machine::server(dir.path(), "a", &[]).started();
    let mut n1 = agent(&server, "n1");
    let folder = dir.path().join("backups").display().to_string();
    fs::create_dir(&folder).unwrap();
    server.apply(&claim("data", "local", Value::Null));
    for day in ["monday", "friday"] {
        run(&server, ("data", "n1"), &format!("echo {day} > /v/day"));
        server.dhow(&["backup", &format!("{folder}/{day}.dhow-backup"), "--volumes"]);
    }
    // A copy changes the time of a file.
    fs::copy(format!("{folder}/monday.dhow-backup"), format!("{folder}/older.dhow-backup")).unwrap();
    // The newest backup has a bad sector, which changes no modification time.
    let volume = server.dhow(&["get", "pvc", "data", "-o", "jsonpath={.spec.volumeName}"]);
    let day = n1.data.join("volumes").join(volume.trim()).join("day");
    let mut day = fs::File::options().write(true).open(day).unwrap();
    let modified = day.metadata().unwrap().modified().unwrap();
    day.write_all(b"x").and_then(|()| day.set_modified(modified)).unwrap();
    server.try_dhow(&["backup", &format!("{folder}/saturday.dhow-backup"), "--volumes"]).unwrap_err();
    let passes_over_damage = |server: &Machine, args: &[&str]| {
        let output = launcher().client(server.kubeconfig()).args(args).output_in_time().unwrap();
        assert!(output.status.success() && text(&output.stdout).contains("saturday.dhow-backup"), "{output:?}");
        assert!(text(&output.stderr).contains("which has 1 damaged file: `day`; to use that copy"), "{output:?}");
    };
    passes_over_damage(&server, &["restore", &folder, "--volumes"]);
    server.destroy();
    n1.destroy();

    let foreign = format!("{folder}/foreign.dhow-backup");
    let fixture = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/fixtures/released-d64f74a/no-images.dhow-backup");
    fs::copy(fixture, &foreign).unwrap();
    let data_dir = server.dir().to_owned();
    let restore = ["restore", &folder, "--data-dir", &data_dir];
    assert!(server.try_dhow(&restore).unwrap_err().contains("the backups of several clusters"));
    fs::write(&foreign, "damaged").unwrap();
    passes_over_damage(&server, &restore);
    for name in ["monday", "friday", "older", "saturday"] {
        fs::remove_file(format!("{folder}/{name}.dhow-backup")).unwrap();
    }
    let error = server.try_dhow(&["restore", &folder, "--data-dir", &format!("{folder}/new")]).unwrap_err();
    assert!(error.contains("passed over") && error.contains("has no complete backup"), "{error}");
    server.start();
    let mut n1 = stopped_agent(&server, "n1");
    n1.env = vec![("DHOW_TOKEN", server.dhow(&["token", "create", "--name", "n1", "--once"]).trim().into())];
    n1.start();
    assert_eq!(run(&server, ("data", "n1"), "cat /v/day"), "friday\n");

    // A machine that returns without its data may only be late to mount it.
    server.dhow(&["backup", &format!("{folder}/sunday.dhow-backup"), "--volumes"]);
    server.destroy();
    n1.kill();
    fs::remove_dir_all(n1.data.join("volumes")).unwrap();
    server.dhow(&restore);
    server.start();
    n1.start();
    eventually(|| {
        let said = text(&launcher().client(server.kubeconfig()).arg("status").output_in_time().unwrap().stdout);
        if said.contains("Node n1 is the same machine") { Ok(()) } else { Err(said) }
    });
    assert!(!n1.data.join("volumes").join(volume.trim()).exists());
}

#[test]
fn a_restore_keeps_newer_data_on_a_node_that_the_backup_does_not_know() {
    let dir = tempfile::tempdir().unwrap();
    let mut server = Machine::server(dir.path(), "a", &[]).started();
    let mut n1 = agent(&server, "n1");
    let volumes = [("moved", "local"), ("asked", "replicated"), ("late", "replicated")];
    // A released volume, whose claim had the name of a later one.
    server.apply(&json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "keep"},
        "provisioner": "dhow.dev/local", "reclaimPolicy": "Retain"}));
    server.apply(&claim("moved", "keep", Value::Null));
    run(&server, ("moved", "n1"), "true");
    server.dhow(&["delete", "pvc", "moved"]);
    for (name, class) in volumes {
        server.apply(&claim(name, class, Value::Null));
        run(&server, (name, "n1"), "echo monday > /v/day");
    }
    let file = dir.path().join("backup").display().to_string();
    server.dhow(&["backup", &file, "--volumes"]);
    assert_eq!(server.dhow(&["restore", &file, "--volumes", "--claim", "default/moved"]).lines().count(), 1);
    let mut n2 = agent(&server, "n2");
    for (name, _) in volumes {
        eventually(|| server.try_dhow(&["volume", "move", name, "n2"]));
        run(&server, (name, "n2"), "echo friday > /v/day");
    }
    n2.kill();
    n1.kill();
    fs::remove_dir_all(n1.data.join("volumes")).unwrap();
    server.destroy();
    server.dhow(&["restore", &file, "--data-dir", server.dir()]);
    server.start();
    n1.start();

    let restore = |more: &[&str]| server.try_dhow(&[&["restore", &file, "--volumes"], more].concat());
    assert!(eventually(|| restore(&["--claim", "default/late"])).contains("restored on node n1"));
    n2.start();
    let error = restore(&[]).unwrap_err();
    assert_eq!(error.matches("node n2 has data of it that may be newer").count(), 2, "{error}");
    assert!(restore(&["--claim", "default/moved", "--node", "n2"]).unwrap().contains("kept the data"));
    server.shows(&["describe", "pvc", "late"], dhow_replication::DIVERGED);
    for name in ["asked", "late"] {
        eventually(|| server.try_dhow(&["volume", "promote", name, "n2", "--accept-data-loss"]));
    }
    for (name, _) in volumes {
        assert_eq!(run(&server, (name, "n2"), "cat /v/day"), "friday\n", "{name}");
    }
}

/// The fixture is a backup in format 5. Its claim `notes` has a file, a hard link to it and a symbolic link. It has
/// skipped the claim `away`.
#[test]
fn a_volume_of_a_stored_backup_becomes_a_snapshot_in_another_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup");
    let fixture = fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/fixtures/volumes.dhow-backup.zst")).unwrap();
    fs::write(&file, zstd::decode_all(&fixture[..]).unwrap()).unwrap();
    let restored = dhow_server::restore(&file, &dir.path().join("restored"), None).unwrap();
    assert_eq!((restored.volumes, restored.skipped_volumes[0].to_string()), (1, "claim default/away".to_owned()));

    let server = Machine::server(dir.path(), "a", &[]).started();
    let _agent = agent(&server, "n1");
    let restore = |more: &[&str]| server.try_dhow(&[&["restore", file.to_str().unwrap(), "--volumes"], more].concat());
    assert!(restore(&[]).unwrap_err().contains("use --as-snapshots"));
    assert!(restore(&["--claim", "notes"]).unwrap_err().contains("the backup has no volume of notes"));
    assert!(restore(&["--claim", "default/away"]).unwrap_err().contains("its data is missing on node"));
    eventually(|| restore(&["--claim", "default/notes", "--as-snapshots", "old"]));
    assert!(restore(&["--as-snapshots", "old"]).unwrap_err().contains("already exists"));
    server.apply(&claim("notes", "local", from_snapshot("notes-old")));
    assert_eq!(run(&server, ("notes", "n1"), "echo more >> /v/d/hard; cat /v/soft"), "kept\nmore\n");
}
