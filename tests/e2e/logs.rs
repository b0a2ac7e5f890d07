//! Tests the search of logs across nodes, the logs of deleted Pods, and the rights that a search needs.

use crate::harness::{Cluster, DHOW, eventually, text};
use crate::printer::{apply, create_namespace, run, spec};
use dhow_client::{Client, Config};
use dhow_testing::Process;
use serde_json::{Value, json};

fn logs(cluster: &Cluster, args: &str) -> String {
    cluster.dhow(&["logs"].into_iter().chain(args.split(' ')).collect::<Vec<_>>())
}

#[track_caller]
fn expect<T: PartialEq<U> + std::fmt::Debug, U>(expected: U, found: impl Fn() -> T) {
    eventually(|| Some(found()).filter(|found| *found == expected).ok_or_else(|| format!("{:?}", found())));
}

/// Waits until a node has torn down so many Pods with logs.
fn wait_for_retained(dir: &std::path::Path, node: &str, pods: usize) {
    let files = || std::fs::read_dir(dir.join(format!("nodes/{node}/retained-logs"))).map_or(0, Iterator::count);
    expect(2 * pods, files);
}

fn run_and_delete_job(cluster: &Cluster, (namespace, name): (&str, &str), pod: Value) {
    let (metadata, spec) = (json!({"namespace": namespace, "name": name}), json!({"template": {"spec": pod}}));
    apply(cluster, &json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec}));
    expect("1", || cluster.dhow(&["get", "job", name, "-n", namespace, "-o", "jsonpath={.status.succeeded}"]));
    cluster.dhow(&["delete", "job", name, "-n", namespace]);
}

#[test]
fn a_search_merges_the_logs_of_running_and_deleted_pods() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &["--nodes", "2"]);
    let print = |name, node, text: &str| run(&cluster, ("default", name), spec(&cluster, node, text, 1));
    print("web-1", "dhow-1", "start\ndb timeout 1\n");
    print("web-2", "dhow-2", "db Timeout 2\n");
    print("db-1", "dhow-2", "timeout \u{1b}[2J\u{9b}\u{7f}\n");
    print("web-3", "dhow-1", "db timeout 3\n");
    print("silent", "dhow-1", "");
    print("quiet", "dhow-1", "");
    cluster.dhow(&["delete", "pod", "silent", "web-1"]);
    wait_for_retained(dir.path(), "dhow-1", 1);

    let [start, one] = ["start", "db timeout 1"].map(|text| format!("[pod/web-1/c (deleted)] {text}\n"));
    let [two, three] = ["[pod/web-2/c] db Timeout 2\n", "[pod/web-3/c] db timeout 3\n"];
    let second: Value = serde_json::from_str(&logs(&cluster, "pod/web-2 --json")).unwrap();
    assert_eq!(second["node"], "dhow-2");
    let time = second["time"].as_str().unwrap();
    for (args, expected) in [
        ("-l app=web --since 1h --grep timeout", format!("{one}{three}")),
        (r"-l app=web --grep timeout.\d -i", format!("{one}{two}{three}")),
        (&format!("--until {time}"), format!("{start}{one}")),
        (&format!("-l app=web --since {time}"), format!("{two}{three}")),
        (&format!("web-3 --since-time {time}"), "db timeout 3\n".to_owned()),
        ("web-3 --since 1d", three.to_owned()),
        ("web-3 --since 1d --limit-bytes 99", "db timeout 3\n".to_owned()),
        ("-l app=web --since-time 1d --tail=-1", "db Timeout 2\ndb timeout 3\n".to_owned()),
        ("web-3 --since-time 2999-01-01T00:00:00Z", String::new()),
        ("web-1 --since 1d", format!("{start}{one}")),
        ("web-3 --all-containers --prefix", three.to_owned()),
        ("--grep start -C 2", format!("{start}{one}")),
        ("web-1 --search --tail 1", one.clone()),
        ("-A -l app=db", "[default/pod/db-1/c] timeout \\u{1b}[2J\\u{9b}\\u{7f}\n".to_owned()),
        ("--search -c other", String::new()),
        ("--search -n kube-system", String::new()),
        ("-l app=web", "db Timeout 2\ndb timeout 3\n".to_owned()),
    ] {
        assert_eq!(logs(&cluster, args), expected, "{args}");
    }
    assert!(logs(&cluster, "-l app=db --json").contains(r#""text":"timeout \u001b[2J\u009b\u007f""#));
    assert!(cluster.refused(DHOW, &["logs", "web-1"]).contains("dhow logs web-1 --search"));
    assert!(cluster.refused(DHOW, &["logs", "--grep", "("]).contains("invalid `grep`"));

    // More lines than a page holds, from a workload that no longer exists.
    run_and_delete_job(&cluster, ("default", "report"), spec(&cluster, "dhow-2", &"row\n".repeat(1000), 6));
    wait_for_retained(dir.path(), "dhow-2", 1);
    assert_eq!(logs(&cluster, "job/report --search").lines().count(), 6000);

    let follow = ["logs", "-f", "-l", "app=web", "--grep", "db", "--tail", "1"];
    let (follower, followed) = Process::with_lines("dhow logs", cluster.client().args(follow)).unwrap();
    assert_eq!(followed.line_with("db"), three.trim_end());
    print("web-4", "dhow-2", "db ready\n");
    assert_eq!(followed.line_with("db"), "[pod/web-4/c] db ready");
    drop(follower);

    // One node stays away, and one of its Pods is deleted meanwhile.
    assert!(cluster.stop().success());
    let cluster = Cluster::start(dir.path(), &[]);
    expect(format!("{one}{three}"), || logs(&cluster, "-l app=web --grep timeout -i"));
    expect(true, || cluster.run(DHOW, &["logs", "quiet"]).status.success());
    let warning = text(&cluster.run(DHOW, &["logs", "--search"]).stderr);
    assert_eq!(warning, "warning: node dhow-2 is not connected to the control plane\n");
    let nothing = cluster.refused(DHOW, &["logs", "--grep", "Timeout"]);
    assert!(nothing.starts_with(&warning) && nothing.contains("the search was incomplete"), "{nothing}");
    cluster.dhow(&["delete", "pod", "web-2"]);
    assert!(cluster.refused(DHOW, &["get", "pod", "web-2"]).contains("not found"));
    assert!(cluster.stop().success());
    let cluster = Cluster::start(dir.path(), &["--nodes", "2"]);
    wait_for_retained(dir.path(), "dhow-2", 2);
    expect("[pod/web-2/c (deleted)] db Timeout 2\n", || logs(&cluster, "-l app=web --grep Timeout"));
}

#[test]
fn a_search_covers_only_what_the_caller_may_read() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let print = |namespace, name: &str| {
        run(&cluster, (namespace, name), spec(&cluster, "dhow-1", &format!("{namespace}/{name}\n"), 1));
    };
    let grant = |account: &str, rule: Value| {
        let (group, metadata) = ("rbac.authorization.k8s.io", json!({"namespace": "shop", "name": account}));
        let version = format!("{group}/v1");
        apply(&cluster, &json!({"apiVersion": version, "kind": "Role", "metadata": metadata, "rules": [rule]}));
        let binding = json!({"apiVersion": version, "kind": "RoleBinding", "metadata": metadata,
            "roleRef": {"apiGroup": group, "kind": "Role", "name": account},
            "subjects": [{"kind": "ServiceAccount", "namespace": "default", "name": account}]});
        apply(&cluster, &binding);
    };
    let rule =
        |resource, names| json!({"apiGroups": [""], "verbs": ["get"], "resources": [resource], "resourceNames": names});
    create_namespace(&cluster, "shop");
    grant("team", rule("pods/log", json!([])));
    grant("named", rule("pods/log", json!(["web-1", "web"])));
    grant("blank", rule("pods/log", json!(["", "/"])));
    grant("viewer", rule("pods", json!([])));
    print("shop", "web-1");
    run_and_delete_job(&cluster, ("shop", "web"), spec(&cluster, "dhow-1", "shop/job\n", 1));
    print("default", "web-1");
    wait_for_retained(dir.path(), "dhow-1", 1);

    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let _entered = runtime.enter();
    let config = Config::from_kubeconfig(&cluster.kubeconfig()).unwrap();
    let client = |token| Client::new(Config { identity: None, token, ..config.clone() }).unwrap();
    let admin = Client::new(config.clone()).unwrap();
    let [team, named, blank, viewer] = ["team", "named", "blank", "viewer"].map(|name| {
        apply(&cluster, &json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}}));
        let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}});
        let path = format!("/api/v1/namespaces/default/serviceaccounts/{name}/token");
        client(runtime.block_on(admin.create(&path, &request)).unwrap()["status"]["token"].as_str().map(Into::into))
    });
    let search = |client: &Client, query: &str| match runtime.block_on(client.get(&format!("/dhow/v1/logs?{query}"))) {
        Ok(page) => {
            let texts = page["lines"].as_array().unwrap().iter().map(|line| line["text"].as_str().unwrap());
            texts.collect::<Vec<_>>().join(" ")
        }
        Err(error) => error.status().unwrap().code.to_string(),
    };
    for (row, (client, query, expected)) in [
        (&admin, "", "shop/web-1 shop/job default/web-1"),
        (&team, "", "shop/web-1 shop/job"),
        (&team, "namespace=shop&workload=web", "shop/job"),
        (&team, "namespace=default", "403"),
        (&team, "namespace=absent", "403"),
        (&named, "namespace=shop&pod=web-1", "shop/web-1"),
        (&named, "workload=web-1", "shop/web-1"),
        (&named, "namespace=shop&workload=web", ""),
        (&named, "namespace=shop&pod=web-2", "403"),
        (&named, "namespace=shop&pod=web-1&pod=web-2", "403"),
        (&named, "namespace=shop&labelSelector=app%3Dweb", "403"),
        (&blank, "namespace=shop", "403"),
        (&blank, "namespace=shop&pod=web-1", "403"),
        (&blank, "", "403"),
        (&viewer, "namespace=shop", "403"),
        (&viewer, "", "403"),
        (&client(None), "", "403"),
    ]
    .into_iter()
    .enumerate()
    {
        assert_eq!(search(client, query), expected, "row {row}: {query}");
    }

    // The next owner of the name does not inherit the logs.
    cluster.dhow(&["delete", "namespace", "shop"]);
    expect(false, || cluster.dhow(&["get", "namespaces"]).contains("shop"));
    wait_for_retained(dir.path(), "dhow-1", 2);
    create_namespace(&cluster, "shop");
    grant("team", rule("pods/log", json!([])));
    print("shop", "web-3");
    assert_eq!(search(&team, "namespace=shop"), "shop/web-3");
    assert_eq!(search(&admin, "namespace=shop"), "shop/web-1 shop/job shop/web-3");
}
