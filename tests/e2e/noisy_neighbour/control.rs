//! Trials of what a control node shares: its registry, its controllers, its memory and its connections.

use std::io::Read;
use std::net::TcpStream;
use std::path::Path;

use dhow_client::{Client, Config};
use http::Method;
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};

use super::{HELLO, Teams};
use crate::harness::{DHOW, eventually, launcher, own_address, text};

/// Returns a client with a connection of its own.
fn connect(kubeconfig: &Path) -> (Runtime, Client) {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let client = runtime.block_on(async { Client::new(Config::from_kubeconfig(kubeconfig).unwrap()).unwrap() });
    (runtime, client)
}

pub(super) fn unfinished_uploads(teams: &Teams) {
    let (runtime, client) = connect(&teams.noisy.kubeconfig);
    let send = |method, path: &str| runtime.block_on(client.request(method, path, "*/*", None)).unwrap();
    let begin = || send(Method::POST, "/v2/team-b/x/blobs/uploads/");
    let uploads: Vec<_> = (0..256).map(|_| begin()).collect();
    assert!(text(&begin().body).contains("too many unfinished uploads"));
    teams.check_quiet_team();
    for upload in uploads {
        assert_eq!(send(Method::DELETE, upload.headers["location"].to_str().unwrap()).status, 204);
    }
}

pub(super) fn too_many_images(teams: &Teams) {
    let annotate = |value: &str| {
        let annotation = format!("dhow.dev/image-storage{value}");
        teams.cluster.ok(teams.noisy.kubectl, &["annotate", "--overwrite", "namespace", "team-b", &annotation]);
    };
    let push = ["push", HELLO, "team-b/large:1"];
    for (value, refusal) in [("=much", "set it to a size"), ("=8Ki", "would exceed the limit of 8192 bytes")] {
        annotate(value);
        let error = text(&teams.noisy.run(DHOW, &push).stderr);
        assert!(error.contains(refusal), "{error}");
    }
    teams.check_quiet_team();
    annotate("-");
    teams.noisy.dhow(&push);
}

pub(super) fn unread_responses(teams: &Teams) {
    let (runtime, client) = connect(&teams.noisy.kubeconfig);
    let map = json!({"metadata": {"name": "unread"}, "data": {"text": "x".repeat(1_000_000)}});
    runtime.block_on(client.create("/api/v1/namespaces/team-b/configmaps", &map)).unwrap();
    let get =
        |_| runtime.block_on(client.stream(Method::GET, "/api/v1/namespaces/team-b/configmaps/unread", "*/*", None));
    let unread: Vec<_> = (0..400).map(get).map(Result::unwrap).collect();
    assert_eq!([256, 399].map(|at| unread[at].status().as_u16()), [200, 429]);
    teams.check_quiet_team();
    drop((unread, client, runtime));
    teams.noisy.kubectl(&["delete", "configmap", "unread"]);
}

/// Under a quota, a namespace's Pods are created one after another. The other team's Pod must overtake them.
pub(super) fn rollout_under_a_quota(teams: &Teams) {
    let admin = |line: &str| teams.cluster.ok(teams.noisy.kubectl, &line.split(' ').collect::<Vec<_>>());
    admin("-n team-b create quota pods --hard pods=1000");
    let (runtime, client) = connect(&teams.cluster.kubeconfig());
    let revision = |object: &Value| object["metadata"]["resourceVersion"].as_str().unwrap().parse::<u64>().unwrap();
    let create = |namespace: &str, replicas: u32| {
        let spec = json!({"schedulerName": "none", "containers": [{"name": "c", "image": "hello-http:1.0"}]});
        let set = json!({"metadata": {"name": "rollout"}, "spec": {"replicas": replicas,
            "selector": {"matchLabels": {"app": "rollout"}},
            "template": {"metadata": {"labels": {"app": "rollout"}}, "spec": spec}}});
        let path = format!("/apis/apps/v1/namespaces/{namespace}/replicasets");
        revision(&runtime.block_on(client.create(&path, &set)).unwrap())
    };
    let pods = |namespace: &str| {
        let path = format!("/api/v1/namespaces/{namespace}/pods?labelSelector=app%3Drollout");
        let list = runtime.block_on(client.get(&path)).unwrap();
        list["items"].as_array().unwrap().iter().map(revision).collect::<Vec<_>>()
    };
    let first_pod = |namespace| eventually(|| pods(namespace).pop().ok_or_else(|| format!("{namespace} has no Pod")));
    create("team-b", 500);
    first_pod("team-b");
    let waited = create("team-a", 1)..first_pod("team-a");
    let ahead = pods("team-b").iter().filter(|pod| waited.contains(pod)).count();
    assert!(ahead < 150, "{ahead} Pods of team-b were created while that of team-a waited");
    teams.check_quiet_team();
    admin("-n team-b delete quota pods");
    for team in [&teams.noisy, &teams.quiet] {
        team.kubectl(&["delete", "replicaset", "rollout", "--cascade=foreground"]);
    }
}

/// This needs a server of its own, whose limit on open files makes it cheap to fill.
#[test]
fn idle_connections_do_not_lock_clients_out_of_the_api() {
    let dir = tempfile::tempdir().unwrap();
    let limited = launcher().wrapped(["sh", "-c", r#"ulimit -n 256 && exec "$0" "$@""#]);
    let bind = format!("{}:0", own_address(dir.path()));
    let server = limited.server(dir.path(), bind).env("HOME", dir.path()).start().unwrap();
    let url = server.ready();
    let [(runtime, before), (other, after)] = [(); 2].map(|()| connect(&dir.path().join("dhow.kubeconfig")));
    let path = "/api/v1/namespaces?watch=1&fieldSelector=metadata.name%3Dlate";
    let mut watch = runtime.block_on(before.stream(Method::GET, path, "*/*", None)).unwrap().into_body();

    let idle: Vec<_> = (0..300).map(|_| TcpStream::connect(url.trim_start_matches("https://")).unwrap()).collect();
    other.block_on(after.create("/api/v1/namespaces", &json!({"metadata": {"name": "late"}}))).unwrap();
    let event = runtime.block_on(http_body_util::BodyExt::frame(&mut watch));
    assert!(matches!(event, Some(Ok(_))), "the oldest connection is reserved, and stays open");
    // Had the new client waited for the timeout of their handshakes, the first 200 would all be closed.
    let is_open = |mut stream: &TcpStream| stream.set_nonblocking(true).is_ok() && stream.read(&mut [0]).is_err();
    assert_eq!([0, 150].map(|at| is_open(&idle[at])), [false, true]);
}
