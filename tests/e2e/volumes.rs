//! Tests the contents of volumes, their persistence, and that a Pod cannot escape from them, with real guests.

use crate::harness::{Cluster, DHOW, eventually, http_get, text};
use serde_json::{Value, json};
use std::path::Path;

/// Containers that follow a file of a map: one sees the volume, others one file or directory of it; two that follow a secret
/// in the same way; and one that follows its pod's labels.
const FOLLOWING: &str = "
apiVersion: v1
kind: ConfigMap
metadata: {name: conf}
data: {word: first, passing: away}
---
apiVersion: v1
kind: Secret
metadata: {name: pass}
stringData: {word: the first secret}
---
apiVersion: v1
kind: Pod
metadata: {name: follower, labels: {color: red}}
spec:
  terminationGracePeriodSeconds: 0
  volumes:
  - {name: passing, configMap: {name: conf, items: [{key: passing, path: passing}]}}
  - {name: conf, configMap: {name: conf, items: [{key: word, path: word}, {key: word, path: part/word}]}}
  - {name: pass, secret: {secretName: pass}}
  - name: own
    downwardAPI: {items: [{path: color, fieldRef: {fieldPath: 'metadata.labels[''color'']'}}]}
  containers:
  - {name: volume, image: 'tool:1.0', args: [follow, /conf/word], volumeMounts: [{name: conf, mountPath: /conf}]}
  - {name: file, image: 'tool:1.0', args: [follow, /conf/word],
     volumeMounts: [{name: conf, mountPath: /conf/word, subPath: word}]}
  - {name: part, image: 'tool:1.0', args: [follow, /part/word], volumeMounts: [{name: conf, mountPath: /part, subPath: part}]}
  - {name: secret, image: 'tool:1.0', args: [follow, /pass/word], volumeMounts: [{name: pass, mountPath: /pass}]}
  - {name: secret-file, image: 'tool:1.0', args: [follow, /etc/pass/word],
     volumeMounts: [{name: pass, mountPath: /etc/pass/word, subPath: word}]}
  - {name: label, image: 'tool:1.0', args: [follow, /own/color], volumeMounts: [{name: own, mountPath: /own}]}
";

/// Containers, one after the other, that try to get out of their volume.
const ESCAPING: &str = "
apiVersion: v1
kind: Pod
metadata: {name: escaping}
spec:
  restartPolicy: Never
  volumes: [{name: data, emptyDir: {}}]
  initContainers:
  - {name: up, image: 'tool:1.0', args: [link, ../../../../../../../etc/passwd, /data/up], volumeMounts: [{name: data, mountPath: /data}]}
  - {name: out, image: 'tool:1.0', args: [link, .., /data/out], volumeMounts: [{name: data, mountPath: /data}]}
  - {name: absolute, image: 'tool:1.0', args: [link, /etc, /data/absolute], volumeMounts: [{name: data, mountPath: /data}]}
  - {name: in, image: 'tool:1.0', args: [link, file, /data/in], volumeMounts: [{name: data, mountPath: /data}]}
  - {name: write, image: 'tool:1.0', args: [write, /data/in, through a link], volumeMounts: [{name: data, mountPath: /data}]}
  containers:
  - {name: read-up, image: 'tool:1.0', args: [read, /data/up], volumeMounts: [{name: data, mountPath: /data}]}
  - {name: read-out, image: 'tool:1.0', args: [read, /data/out/out/out/etc/passwd], volumeMounts: [{name: data, mountPath: /data}]}
  - {name: read-dots, image: 'tool:1.0', args: [read, /data/../../../../../etc/passwd], volumeMounts: [{name: data, mountPath: /data}]}
  - {name: read-absolute, image: 'tool:1.0', args: [read, /data/absolute/passwd], volumeMounts: [{name: data, mountPath: /data}]}
  - {name: write-out, image: 'tool:1.0', args: [write, /data/out/made, x], volumeMounts: [{name: data, mountPath: /data}]}
  - {name: read-in, image: 'tool:1.0', args: [read, /data/file], volumeMounts: [{name: data, mountPath: /data}]}
  - {name: mount-out, image: 'tool:1.0', args: [read, /part/made], volumeMounts: [{name: data, mountPath: /part, subPath: out}]}
";

const REFUSED: &str = "
apiVersion: v1
kind: Pod
metadata: {name: refused}
spec:
  volumes: [{name: data, configMap: {name: conf, items: [{key: a, path: ../a}]}}]
  containers:
  - {name: c, image: 'tool:1.0', volumeMounts: [{name: data, mountPath: /data, subPath: ../x}]}
";

/// A pod that keeps something in memory, and mounts what its node allows and what it does not.
const OF_THE_HOST: &str = "
apiVersion: v1
kind: Pod
metadata: {name: of-host}
spec:
  restartPolicy: Never
  volumes:
  - {name: memory, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
  - {name: host, hostPath: {path: OPEN/made, type: DirectoryOrCreate}}
  containers:
  - {name: memory, image: 'tool:1.0', args: [write, /memory/x, 'y'], volumeMounts: [{name: memory, mountPath: /memory}]}
  - {name: host, image: 'tool:1.0', args: [write, /host/x, from a guest], volumeMounts: [{name: host, mountPath: /host}]}
  - {name: read-only, image: 'tool:1.0', args: [write, /host/z, x], volumeMounts: [{name: host, mountPath: /host, readOnly: true}]}
---
apiVersion: v1
kind: Pod
metadata: {name: not-allowed}
spec:
  volumes: [{name: host, hostPath: {path: /etc}}]
  containers: [{name: c, image: 'tool:1.0', args: [sleep], volumeMounts: [{name: host, mountPath: /host}]}]
";

fn get(cluster: &Cluster, what: &[&str]) -> Value {
    let args: Vec<&str> = ["get"].iter().chain(what).chain(&["-o", "json"]).copied().collect();
    serde_json::from_str(&cluster.dhow(&args)).unwrap()
}

/// The log of a container, once it has one.
fn log(cluster: &Cluster, pod: &str, container: &str, wanted: impl Fn(&str) -> bool) -> String {
    eventually(|| {
        let output = cluster.run(DHOW, &["logs", pod, "-c", container]);
        let log = text(&output.stdout);
        if wanted(&log) { Ok(log) } else { Err(format!("{pod}/{container} says: {log}")) }
    })
}

#[test]
fn data_outlives_pods_and_goes_with_its_claim() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    cluster.dhow(&["push", "samples/visits/visits.wasm", "visits:1.0"]);
    let classes = cluster.dhow(&["get", "storageclass"]);
    assert!(classes.contains("local (default)") && classes.contains("WaitForFirstConsumer"), "{classes}");
    cluster.dhow(&["apply", "-f", &cluster.sample("samples/visits/visits.yaml")]);
    let port = cluster.node_port("visits");
    let visit = |number: u32| {
        let answer = http_get(port, "/");
        assert!(answer.contains(&format!("visit {number}\n")), "{answer}");
    };
    visit(1);
    visit(2);
    let claim = get(&cluster, &["pvc", "visits"]);
    assert_eq!(claim["status"]["phase"], "Bound");
    let volume = claim["spec"]["volumeName"].as_str().unwrap().to_owned();
    let data = dir.path().join("nodes/dhow-1/volumes").join(&volume);
    assert_eq!(std::fs::read(data.join("visits")).unwrap(), b"..");

    let larger = cluster.sample("samples/visits/visits.yaml");
    let larger = std::fs::read_to_string(larger).unwrap().replace("storage: 10Mi", "storage: 20Mi");
    cluster.dhow(&["apply", "-f", &cluster.manifest("larger.yaml", &larger)]);
    eventually(|| {
        let capacity = get(&cluster, &["pvc", "visits"])["status"]["capacity"]["storage"].clone();
        (capacity == "20Mi").then_some(()).ok_or(capacity.to_string())
    });

    let pods = get(&cluster, &["pods"]);
    let first = pods["items"][0]["metadata"]["name"].as_str().unwrap();
    cluster.dhow(&["delete", "pod", first]);
    visit(3);
    // While a pod uses it, a deleted claim stays.
    let deleted = cluster.dhow(&["delete", "pvc", "visits", "--no-wait"]);
    assert!(deleted.contains("visits"), "{deleted}");
    assert_eq!(get(&cluster, &["pvc", "visits"])["status"]["phase"], "Bound");
    assert!(cluster.dhow(&["get", "pvc"]).contains("Terminating"));
    visit(4);
    cluster.dhow(&["delete", "deployment", "visits"]);
    eventually(|| {
        let left = cluster.dhow(&["get", "pv", "-o", "name"]);
        (left.trim().is_empty() && !data.exists()).then_some(()).ok_or(left)
    });
}

/// What the files below a directory hold. Some may vanish meanwhile.
fn files(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let content = |entry: std::fs::DirEntry| match entry.file_type() {
        Ok(kind) if kind.is_dir() => files(&entry.path()),
        Ok(kind) if kind.is_file() => std::fs::read_to_string(entry.path()).into_iter().collect(),
        _ => Vec::new(),
    };
    entries.flat_map(content).collect()
}

#[test]
fn running_guests_see_new_content_except_in_parts_of_volumes() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    cluster.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    cluster.dhow(&["apply", "-f", &cluster.manifest("following.yaml", FOLLOWING)]);
    let secret = "the first secret\n";
    for (container, word) in [
        ("volume", "first\n"),
        ("file", "first\n"),
        ("part", "first\n"),
        ("secret", secret),
        ("secret-file", secret),
        ("label", "red\n"),
    ] {
        log(&cluster, "follower", container, |log| log == word);
    }
    let second = FOLLOWING.replace("first", "second").replace("red", "green");
    cluster.dhow(&["apply", "-f", &cluster.manifest("second.yaml", &second)]);
    for (container, words) in
        [("volume", "first\nsecond\n"), ("secret", "the first secret\nthe second secret\n"), ("label", "red\ngreen\n")]
    {
        log(&cluster, "follower", container, |log| log == words);
    }
    // A volume that lacks its key now stays as it was; others do not.
    let third = second.replace("second", "third").replace(", passing: away", "");
    cluster.dhow(&["apply", "-f", &cluster.manifest("third.yaml", &third)]);
    log(&cluster, "follower", "volume", |log| log == "first\nsecond\nthird\n");
    eventually(|| {
        let events = cluster.dhow(&["get", "events"]);
        let mut told = events.lines().filter(|line| line.contains("FailedMount"));
        if told.any(|line| line.contains("passing")) { Ok(()) } else { Err(events) }
    });
    // Both changes have come to the node: what was mounted by itself is as it was.
    for container in ["file", "part"] {
        log(&cluster, "follower", container, |log| log == "first\n");
    }
    assert_eq!(cluster.dhow(&["exec", "follower", "-c", "part", "--", "tool", "read", "/part/word"]), "first\n");
    log(&cluster, "follower", "secret-file", |log| log == secret);
    if Path::new("/dev/shm").is_dir() {
        let on_disk = files(&dir.path().join("nodes/dhow-1/pods"));
        assert!(on_disk.iter().any(|text| text == "third"), "the ConfigMap's");
        assert!(!on_disk.iter().any(|text| text.ends_with("secret")), "{on_disk:?}");
    } else {
        dhow_testing::skip_unsupported(dhow_testing::Capability::Tmpfs);
    }
}

#[test]
fn nothing_leads_out_of_a_volume() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    cluster.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    let refused = cluster.refused(DHOW, &["apply", "-f", &cluster.manifest("refused.yaml", REFUSED)]);
    assert!(
        refused.contains("items[0].path: Invalid value") && refused.contains("subPath: Invalid value"),
        "{refused}"
    );
    cluster.dhow(&["apply", "-f", &cluster.manifest("escaping.yaml", ESCAPING)]);
    for container in ["read-up", "read-out", "read-dots", "read-absolute"] {
        log(&cluster, "escaping", container, |log| log.starts_with("error:"));
    }
    // The link leads to the container's own root.
    log(&cluster, "escaping", "write-out", |log| log == "written\n");
    assert_eq!(log(&cluster, "escaping", "read-in", |log| !log.is_empty()), "through a link\n");
    let waiting = eventually(|| {
        let pod = get(&cluster, &["pod", "escaping"]);
        let statuses = pod["status"]["containerStatuses"].as_array().cloned().unwrap_or_default();
        let state = statuses.into_iter().find(|status| status["name"] == "mount-out").unwrap_or_default();
        let waiting = state["state"]["waiting"].clone();
        (waiting["reason"] == "CreateContainerConfigError").then_some(waiting.clone()).ok_or(waiting.to_string())
    });
    let message = waiting["message"].as_str().unwrap();
    assert!(message.contains("the subPath `out` escapes its volume"), "{message}");
    let made = |path: &Path| std::fs::read_dir(path).unwrap().flatten().any(|entry| entry.file_name() == "made");
    let pods = dir.path().join("nodes/dhow-1/pods");
    let pod = std::fs::read_dir(&pods).unwrap().next().unwrap().unwrap().path();
    assert!(!made(&pod) && !made(&pod.join("volumes")));
}

#[test]
fn the_hosts_paths_are_open_only_if_somebody_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let open = dir.path().join("open");
    std::fs::create_dir(&open).unwrap();
    let cluster = Cluster::start(&dir.path().join("cluster"), &["--allow-host-path", open.to_str().unwrap()]);
    cluster.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    let manifest = OF_THE_HOST.replace("OPEN", open.to_str().unwrap());
    cluster.dhow(&["apply", "-f", &cluster.manifest("host.yaml", &manifest)]);
    for (container, word) in
        [("memory", "written\n"), ("host", "written\n"), ("read-only", "error: ReadOnlyFilesystem\n")]
    {
        log(&cluster, "of-host", container, |log| log == word);
    }
    assert_eq!(std::fs::read_to_string(open.join("made/x")).unwrap(), "from a guest");
    let event = eventually(|| {
        let events = cluster.dhow(&["get", "events"]);
        events.lines().find(|line| line.contains("FailedMount")).map(str::to_owned).ok_or(events)
    });
    assert!(event.contains("not-allowed") && event.contains("--allow-host-path"), "{event}");
}

/// Applies a Pod that runs statements on the database of the claim `data`, with a memory limit of 16 MiB.
fn run_sql(cluster: &Cluster, name: &str, statements: &[&str]) {
    run_with_claim(cluster, name, "sql:1.0", &[&["sql", "data"], statements].concat());
}

fn run_with_claim(cluster: &Cluster, name: &str, image: &str, args: &[&str]) {
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Mi"}}}});
    let container = json!({"name": "c", "image": image, "args": args, "resources": {"limits": {"memory": "16Mi"}},
        "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {"restartPolicy": "Never",
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}], "containers": [container]}});
    cluster.dhow(&["apply", "-f", &cluster.manifest("sql.yaml", &format!("{claim}\n---\n{pod}"))]);
}

#[test]
fn a_database_that_is_copied_or_renamed_after_a_crash_or_archived_while_open_has_all_its_commits() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    cluster.dhow(&["push", "tests/guests/spin_stores.wasm", "sql:1.0"]);
    let insert = "INSERT INTO t VALUES (7) RETURNING n";
    run_sql(&cluster, "writer", &["ATTACH '/data/shop.db' AS s", "CREATE TABLE s.t (n)", insert, ".hang"]);
    log(&cluster, "writer", "c", |log| log.contains("[7]"));
    cluster.kill();

    let cluster = Cluster::start(dir.path(), &[]);
    let rotate = "cd /data && cp shop.db copy.db && mv shop.db january.db && cp copy.db x.db && echo notes > x.db-wal && echo rotated";
    run_with_claim(&cluster, "rotate", "dhow.dev/toolbox", &["sh", "-c", rotate]);
    log(&cluster, "rotate", "c", |log| log.contains("rotated"));
    run_sql(
        &cluster,
        "reader",
        &["ATTACH '/data/copy.db' AS c", "ATTACH '/data/january.db' AS j", "SELECT * FROM c.t, j.t"],
    );
    log(&cluster, "reader", "c", |log| log.contains("[7,7]"));

    // `tar` asks for the length before it opens the file, which grows only in the log.
    let grow = "INSERT INTO t VALUES (zeroblob(100000)) RETURNING length(n)";
    run_sql(&cluster, "grower", &["ATTACH '/data/copy.db' AS c", grow, ".hang"]);
    log(&cluster, "grower", "c", |log| log.contains("[100000]"));
    let archive = "cd /data && grep notes x.db-wal && tar cf all.tar copy.db && mkdir out && cd out && tar xf ../all.tar && echo archived";
    run_with_claim(&cluster, "archive", "dhow.dev/toolbox", &["sh", "-c", archive]);
    log(&cluster, "archive", "c", |log| log.contains("archived"));
    run_sql(&cluster, "checker", &["ATTACH '/data/out/copy.db' AS c", "SELECT sum(length(n)) FROM t"]);
    log(&cluster, "checker", "c", |log| log.contains("[100001]"));
}

#[test]
fn a_lost_or_orphaned_sqlite_log_is_named_and_only_a_hardened_cluster_counts_a_result_twice() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    cluster.dhow(&["push", "tests/guests/spin_stores.wasm", "sql:1.0"]);
    run_sql(&cluster, "writer", &["CREATE TABLE t (n)", "INSERT INTO t VALUES (1) RETURNING n", ".hang"]);
    log(&cluster, "writer", "c", |log| log.contains("[1]"));
    let volume = get(&cluster, &["pvc", "data"])["spec"]["volumeName"].as_str().unwrap().to_owned();
    cluster.kill();
    let files = dir.path().join("nodes/dhow-1/volumes").join(volume).join(".dhow/sqlite");
    std::fs::rename(files.join("main.db-wal"), dir.path().join("log")).unwrap();

    let agent_log = tempfile::NamedTempFile::new().unwrap();
    let cluster = Cluster::start_logging(dir.path(), agent_log.reopen().unwrap());
    let row = ["1"; 16].join(",");
    let export = format!("WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n FROM r LIMIT 25000) SELECT {row} FROM r");
    let outcome = |cluster: &Cluster, name: &str| {
        run_sql(cluster, name, &[&export]);
        eventually(|| {
            let status = get(cluster, &["pod", name])["status"].take();
            let reason = status["containerStatuses"][0]["state"]["terminated"]["reason"].as_str().map(str::to_owned);
            reason.ok_or(status.to_string())
        })
    };
    assert_eq!(outcome(&cluster, "export"), "Completed");
    assert!(cluster.dhow(&["logs", "export"]).starts_with(&format!("[{row} ")));
    let agent_log = std::fs::read_to_string(agent_log.path()).unwrap();
    assert_eq!(agent_log.matches("a database's log is missing").count(), 1, "{agent_log}");
    cluster.stop();
    std::fs::remove_file(files.join("main.db")).unwrap();
    std::fs::rename(dir.path().join("log"), files.join("main.db-wal")).unwrap();
    let cluster = Cluster::start(dir.path(), &["--hardened"]);
    assert_eq!(outcome(&cluster, "hardened"), "OOMKilled");
    let await_reason = |expected: Option<&str>| {
        eventually(|| {
            let status = get(&cluster, &["pvc", "data"])["status"].take();
            (status["conditions"][0]["reason"].as_str() == expected).then_some(()).ok_or(status.to_string())
        });
    };
    await_reason(Some("CommitsLost"));
    std::fs::remove_file(files.join("main.db-wal.damaged")).unwrap();
    await_reason(None);
}
