//! Tests that this version opens the data of an earlier release.

use crate::harness::{Cluster, DHOW, eventually, http_get, launcher};
use dhow_testing::CommandExt as _;
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};

/// The commits of 0.3, 0.4, 0.5 and 0.6.
const LATER_RELEASES: [&str; 4] = ["c112e4f", "cae00e0", "448ede4", "d64f74a"];
/// Those that have databases by path, and whose clusters were killed.
const SINCE_0_5: [&str; 2] = ["448ede4", "d64f74a"];

/// The options of their clusters, and a retention that covers the fixtures' age.
const OPTIONS: [&str; 4] =
    ["--nodes=3", "--ingress-http-port=16680", "--ingress-https-port=16643", "--log-retention=87600h"];

fn fixture(name: &str) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    root.join("tests/fixtures").join(format!("released-{name}"))
}

fn unpack(name: &str, to: &Path) {
    tar::Archive::new(zstd::Decoder::new(std::fs::File::open(fixture(name)).unwrap()).unwrap()).unpack(to).unwrap();
}

/// Files of a store in which the sample's secret can be read.
fn leaks(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(leaks(&path));
        } else if std::fs::read(&path).unwrap().windows(8).any(|part| part == b"czNjcmV0") {
            found.push(path);
        }
    }
    found
}

/// The objects that are no part of a sample.
fn check_objects(cluster: &Cluster) {
    let settings = cluster.dhow(&["get", "configmap", "settings", "-n", "old", "-o", "jsonpath={.data.a} {.data.b}"]);
    assert_eq!(settings.trim(), "1 zwei ü");
    let secret = cluster.dhow(&["get", "secret", "pass", "-n", "old", "-o", "jsonpath={.data.k}"]);
    assert_eq!(secret.trim(), "czNjcmV0");
}

#[test]
fn a_data_directory_of_an_earlier_version_opens_whole() {
    let dir = tempfile::tempdir().unwrap();
    unpack("9f16163/data.tar.zst", dir.path());
    let cluster = Cluster::start_without_code(&dir.path().join("data"), &[]);
    check_objects(&cluster);
    assert!(http_get(cluster.node_port("hello-http"), "/x").contains("you asked for /x"));
    assert!(http_get(cluster.node_port("visits"), "/").contains("visit 4"), "its volume is as it was");
    assert!(http_get(cluster.node_port("counter"), "/").contains("asked for 4 times"), "so is its key-value store");
    // Its secrets were not encrypted, and are once everything is written anew.
    let store = dir.path().join("data/server/store");
    assert!(!leaks(&store).is_empty());
    cluster.dhow(&["encryption", "rotate"]);
    assert_eq!(leaks(&store), Vec::<PathBuf>::new());
    // The images are there for other nodes, too.
    let backup = dir.path().join("backup");
    cluster.dhow(&["backup", backup.to_str().unwrap()]);
    assert!(cluster.stop().success());
    let restored = dhow_server::restore(&backup, &dir.path().join("restored"), None).unwrap();
    assert_eq!((restored.images, restored.missing_images.len()), (3, 0));
}

#[test]
fn a_backup_of_an_earlier_version_is_restored_and_says_which_images_it_lacks() {
    let dir = tempfile::tempdir().unwrap();
    let restored =
        dhow_server::restore(&fixture("9f16163/cluster.dhow-backup"), &dir.path().join("server"), None).unwrap();
    assert_eq!(restored.missing_images, ["counter:1.0", "hello-http:1.0", "visits:1.0"]);
    let cluster = Cluster::start_without_code(dir.path(), &[]);
    check_objects(&cluster);
    cluster.push_samples();
    assert!(http_get(cluster.node_port("hello-http"), "/x").contains("you asked for /x"));
    assert!(cluster.stop().success());
}

/// Checks the objects that the README of the `3ec4ece` fixtures lists.
fn check_second_release(cluster: &Cluster) {
    for (object, path, expected) in [
        ("secret/pass", "{.data.k}", "czNjcmV0"),
        ("configmap/settings", "{.data.b}", "zwei ü"),
        ("note/first", "{..text}", "kept"),
        ("note/first", "{.metadata.managedFields[0].manager}", "git"),
    ] {
        assert_eq!(cluster.dhow(&["get", object, "-n", "old", "-o", &format!("jsonpath={path}")]).trim(), expected);
    }
    assert_eq!(cluster.dhow(&["get", "cronjob/yearly", "-o", "jsonpath={.spec.suspend}"]).trim(), "true");
}

/// Returns the file in the claim of a Pod of the fixtures, once the Pod runs.
fn file_of(cluster: &Cluster, pod: &str) -> String {
    eventually(|| cluster.client().args(["exec", pod, "--", "cat", "/d/file"]).try_run()).trim().to_owned()
}

#[test]
fn the_second_release_s_data_directory_opens_with_its_routes_and_volumes() {
    let dir = tempfile::tempdir().unwrap();
    unpack("3ec4ece/data.tar.zst", dir.path());
    let cluster = Cluster::start_without_code(&dir.path().join("data"), &[]);
    check_second_release(&cluster);
    assert!(http_get((cluster.address(), 16682).into(), "/x").contains("you asked for /x"));
    assert_eq!(file_of(&cluster, "db-0"), "kept");
    assert!(cluster.stop().success());
}

#[test]
fn the_second_release_s_backups_are_restored() {
    for (name, has_images) in [("3ec4ece/cluster.dhow-backup", true), ("3ec4ece/no-images.dhow-backup", false)] {
        let dir = tempfile::tempdir().unwrap();
        let restored = dhow_server::restore(&fixture(name), &dir.path().join("server"), None).unwrap();
        assert_eq!(restored.missing_images.is_empty(), has_images, "{name}");
        let cluster = Cluster::start_without_code(dir.path(), &[]);
        check_second_release(&cluster);
        assert!(cluster.stop().success());
    }
}

/// Checks what the READMEs of the fixtures since 0.3 list, with the contents of all volumes. `rows` are the ledgers'.
fn check_later_release(cluster: &Cluster, release: &str, rows: &str) {
    let field = |object: &str, path: &str| cluster.dhow(&["get", object, "-o", &format!("jsonpath={path}")]);
    check_second_release(cluster);
    assert_eq!(field("site/shop", "{.spec.replacePodsAfter}").trim(), "Never");
    for port in [16681, 16682] {
        assert!(http_get((cluster.address(), port).into(), "/x").contains("you asked for /x"), "{port}");
    }
    eventually(|| {
        let answer = ask_ingress(cluster).map_err(|error| error.to_string())?;
        answer.contains("you asked for /x").then_some(()).ok_or(answer)
    });
    assert_eq!([file_of(cluster, "db-0"), file_of(cluster, "copies-0")], ["kept", "replicated"]);

    let token = std::fs::read_to_string(fixture(&format!("{release}/reader.token"))).unwrap();
    let server = serde_json::json!({"server": cluster.url(), "insecure-skip-tls-verify": true});
    let reader = serde_json::json!({
        "clusters": [{"name": "c", "cluster": server}], "users": [{"name": "u", "user": {"token": token.trim()}}],
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}], "current-context": "c",
    });
    let kubeconfig = cluster.manifest("reader.kubeconfig", &reader.to_string());
    launcher().client(kubeconfig).args(["get", "configmap", "settings", "-n", "old"]).try_run().unwrap();

    if release != "c112e4f" {
        for port in [30101, 30102] {
            // The body has one chunk.
            assert_eq!(http_get((cluster.address(), port).into(), "/rows").split("\r\n").nth(1), Some(rows), "{port}");
        }
        cluster.dhow(&["rollout", "status", "daemonset/till"]);
    }
    if SINCE_0_5.contains(&release) {
        check_databases_by_path(cluster);
    }
}

/// Checks that the Pods of `kiosk` keep their revision and their node's ConfigMap until its rollout is approved.
/// `phase` is the rollout's phase at first.
fn check_unfinished_rollout(cluster: &Cluster, phase: &str) {
    let pods_say = |expected: &str| {
        eventually(|| {
            let pods = cluster.dhow(&["get", "pods", "-l", "app=kiosk", "-o", "name"]);
            let ask = |pod| cluster.client().args(["exec", pod, "--", "sh", "-c", "echo $V $WHO"]).try_run();
            let mut lines = pods.lines().map(ask).collect::<Result<Vec<_>, _>>()?;
            lines.sort();
            (lines.concat() == expected).then_some(()).ok_or(lines.concat())
        });
    };
    let reaches = |phase: &str| {
        let path = r#"jsonpath={.status.conditions[?(@.type=="Waves")].reason}"#;
        eventually(|| match cluster.dhow(&["get", "daemonset/kiosk", "-o", path]) {
            reason if reason.trim() == phase => Ok(()),
            reason => Err(reason),
        });
    };
    reaches(phase);
    if phase == "Paused" {
        cluster.dhow(&["fleet", "resume", "daemonset/kiosk"]);
        reaches("AwaitingApproval");
    }
    pods_say(&std::fs::read_to_string(fixture("d64f74a/kiosk.txt")).unwrap());
    cluster.dhow(&["fleet", "approve", "daemonset/kiosk"]);
    pods_say("2 old.node.dhow-1\n2 old.node.dhow-2\n2 old.node.dhow-3\n");
}

fn ask_ingress(cluster: &Cluster) -> std::io::Result<String> {
    let (mut stream, mut answer) = (std::net::TcpStream::connect((cluster.address(), 16680))?, String::new());
    stream.set_read_timeout(Some(crate::harness::TIMEOUT))?;
    stream.write_all(b"GET /x HTTP/1.1\r\nhost: ingress.test\r\nconnection: close\r\n\r\n")?;
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

/// Reads the databases of the claim `paths`, with the mounts that `dhow init` wrote.
fn check_databases_by_path(cluster: &Cluster) {
    for (name, path) in [("read-unmounted", "/app/db.sqlite3"), ("read-mounted", "/app/data/shop.db")] {
        let container = serde_json::json!({
            "name": "c", "image": "sql:1.0", "args": ["sql-drivers", path, "SELECT group_concat(id) FROM orders"],
            "volumeMounts": [
                {"name": "default", "mountPath": "/.claim"},
                {"name": "default", "mountPath": "/app/data", "subPath": "files/app/data"},
            ],
        });
        let claim = serde_json::json!({"name": "default", "persistentVolumeClaim": {"claimName": "paths"}});
        let pod = serde_json::json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
            "spec": {"restartPolicy": "Never", "containers": [container], "volumes": [claim]},
        });
        cluster.dhow(&["apply", "-f", &cluster.manifest("pod.json", &pod.to_string())]);
        eventually(|| {
            let log = cluster.client().args(["logs", name]).try_run()?;
            log.contains(r#"Text("1,2,3")"#).then_some(()).ok_or(format!("{path}: {log}"))
        });
    }
}

#[test]
fn the_data_directories_of_later_releases_open_whole() {
    for release in LATER_RELEASES {
        let dir = tempfile::tempdir().unwrap();
        unpack(&format!("{release}/data.tar.zst"), dir.path());
        let cluster = Cluster::start(&dir.path().join("data"), &OPTIONS);
        // The last row of a cluster that was killed is only in the databases' logs.
        check_later_release(&cluster, release, if SINCE_0_5.contains(&release) { "1 2 3 4" } else { "1 2 3" });
        if release == "d64f74a" {
            check_unfinished_rollout(&cluster, "AwaitingApproval");
        }
        let snapshot = cluster.dhow(&["get", "volumesnapshot/before", "-o", "jsonpath={.status.readyToUse}"]);
        assert_eq!(snapshot.trim(), "true");
        eventually(|| {
            let log = cluster.client().args(["logs", "pod/gone", "-o", "json"]).try_run()?;
            log.contains("last-words").then_some(()).ok_or(log)
        });
        assert!(cluster.stop().success());
    }
}

#[test]
fn the_backups_of_later_releases_are_restored_with_their_volumes() {
    for (release, name) in
        LATER_RELEASES.into_iter().flat_map(|it| ["cluster", "no-images", "volumes"].map(|name| (it, name)))
    {
        let (dir, backup) = (tempfile::tempdir().unwrap(), fixture(&format!("{release}/{name}.dhow-backup")));
        let restored = dhow_server::restore(&backup, &dir.path().join("server"), None).unwrap();
        assert_eq!(restored.missing_images.is_empty(), name != "no-images", "{release} {name}");
        let cluster = Cluster::start(dir.path(), &OPTIONS);
        if name == "volumes" {
            eventually(|| cluster.client().arg("restore").arg(&backup).arg("--volumes").try_run());
            check_later_release(&cluster, release, "1 2 3");
            if release == "d64f74a" {
                // A restore pauses unfinished rollouts.
                check_unfinished_rollout(&cluster, "Paused");
            }
        } else {
            check_second_release(&cluster);
        }
        assert!(cluster.stop().success());
    }
}

#[test]
fn every_released_flag_is_still_accepted() {
    let read = |release| std::fs::read_to_string(fixture(&format!("{release}/flags.txt"))).unwrap();
    let flags = read("3ec4ece") + &LATER_RELEASES.map(read).concat();
    let mut helps = std::collections::HashMap::new();
    // The list of 0.4 has this flag of `dhow server` only because the help of `dhow agent` mentions it.
    let defined = flags.lines().filter(|line| *line != "agent --agent-token-file");
    for (command, flag) in defined.map(|line| line.rsplit_once(' ').unwrap()) {
        let help = helps.entry(command).or_insert_with(|| {
            let mut dhow = launcher().command();
            crate::harness::text(&dhow.args(command.split_whitespace()).arg("--help").output().unwrap().stdout)
        });
        let is_shown = help.split([' ', ',', '[', '=', '.', '\n']).any(|word| word == flag);
        // Old spellings and rare options are hidden. The parser looks at a flag before it reaches `--help`.
        let is_unknown = |flag: &str| {
            let output = launcher().command().args(command.split_whitespace()).args([flag, "--help"]).output().unwrap();
            crate::harness::text(&output.stderr).contains(&format!("unexpected argument '{flag}'"))
        };
        let is_hidden = || !is_unknown(flag) && is_unknown("--unknown");
        assert!(is_shown || is_hidden(), "dhow {command} {flag}");
    }
}

#[test]
fn unreadable_objects_of_a_release_can_be_deleted_and_no_new_ones_are_stored() {
    let dir = tempfile::tempdir().unwrap();
    dhow_server::restore(&fixture("3ec4ece/unreadable.dhow-backup"), &dir.path().join("server"), None).unwrap();
    let cluster = Cluster::start_without_code(dir.path(), &[]);
    assert_eq!(cluster.dhow(&["get", "things", "-A"]).lines().count(), 4);
    cluster.dhow(&["delete", "thing", "t", "key"]);
    cluster.dhow(&["delete", "namespace", "deep"]);
    eventually(|| match cluster.dhow(&["get", "namespaces"]) {
        list if list.contains("deep") => Err(list),
        _ => Ok(()),
    });

    let nested = |depth| format!("{}1{}", r#"{"a":"#.repeat(depth), "}".repeat(depth));
    let thing = |spec: &str| {
        let head = r#""apiVersion":"example.test/v1","kind":"Thing","metadata":{"name":"new"}"#;
        cluster.manifest("thing.json", &format!(r#"{{{head},"spec":{spec}}}"#))
    };
    let error = cluster.refused(DHOW, &["apply", "-f", &thing(&nested(121))]);
    assert!(error.contains("nested more than 120 levels"), "{error}");
    cluster.dhow(&["apply", "-f", &thing(&nested(50))]);
    if let Some((kubectl, _)) = crate::harness::find_kubectl() {
        for (path, value, reason) in [
            ("/a".repeat(50), nested(100), "nested more than 120 levels"),
            ("/b".to_owned(), "{}".to_owned(), ""),
            ("/b/$serde_json::private::Number".to_owned(), r#""x""#.to_owned(), "is reserved"),
        ] {
            let patch = format!(r#"[{{"op":"add","path":"/spec{path}","value":{value}}}]"#);
            let output = cluster.run(&kubectl, &["patch", "thing", "new", "--type", "json", "-p", &patch]);
            let error = crate::harness::text(&output.stderr);
            assert!(output.status.success() == reason.is_empty() && error.contains(reason), "{path}: {error}");
        }
    }
    assert!(cluster.stop().success());
    let cluster = Cluster::start_without_code(dir.path(), &[]);
    cluster.dhow(&["delete", "thing", "new"]);
    assert!(cluster.stop().success());
}
