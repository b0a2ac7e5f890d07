//! Breaks a healthy cluster in the ways of `diagnosis/faults.yaml`, one at a time. `dhow status` must name each cause,
//! and report nothing after the repair.

use crate::harness::{Cluster, DHOW, eventually, exchange, get_once, has_programs, launcher, own_address, text};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_api::kinds::Kinds;
use dhow_api::meta;
use dhow_client::{Client, Config, PatchType, resource_path};
use dhow_pki::{Ca, San, Subject, Usage};
use dhow_testing::{Capability, CommandExt as _, skip_unsupported};
use serde_json::{Value as Tree, json};
use std::process::Command;
use tokio::runtime::Runtime;

const DAY_MS: i64 = 86_400_000;

#[test]
fn status_names_each_fault_and_nothing_after_its_repair() {
    let dir = tempfile::tempdir().unwrap();
    // On a machine with a nearly full disk, the node would warn that it cannot remove enough images.
    let images = dir.path().join("images.yaml");
    std::fs::write(&images, "garbageCollection: {highPercent: 100}").unwrap();
    let flags = ["--ingress-http-port=0", "--ingress-https-port=0", "--registry-config", images.to_str().unwrap()];
    let cluster = Cluster::start(dir.path(), &flags);
    cluster.dhow(&["push", "samples/hello-http/hello-http.wasm", "hello:1"]);
    cluster.dhow(&["push", "tests/guests/tool.wasm", "tool:1"]);
    let runtime = Runtime::new().unwrap();
    let client =
        runtime.block_on(async { Client::new(Config::from_kubeconfig(&cluster.kubeconfig()).unwrap()).unwrap() });
    let (shop, plan) = (Shop { cluster, client, runtime }, plan());
    for object in meta::list(&plan, "healthy") {
        shop.create(object);
    }
    shop.wait_until_healthy("the start");
    let viewer = shop.viewer();
    shop.check(&[], 0, &["problems: none"]).unwrap();
    shop.check(&[&viewer], 3, &["namespace: default", "not checked:", "TLS certificates"]).unwrap();
    let repair = shop.patch(&json!({"kind": "Ingress", "spec": {"tls": null}}));
    shop.check(&[&viewer], 0, &["problems: none"]).unwrap();
    shop.repair(repair);
    shop.check(&["-n", "typo"], 3, &["namespace `typo` does not exist"]).unwrap();

    for (name, fault) in plan["faults"].as_object().unwrap() {
        let mut repairs: Vec<Repair> = meta::list(fault, "create").iter().map(|object| shop.create(object)).collect();
        repairs.extend(meta::list(fault, "patch").iter().map(|patch| shop.patch(patch)));
        repairs.extend(template_patch(fault).map(|patch| shop.patch(&patch)));
        shop.wait_for_problem(name, &fault["expect"]);
        repairs.into_iter().rev().for_each(|repair| shop.repair(repair));
        shop.wait_until_healthy(name);
    }

    shop.create(&json!({"kind": "Service", "metadata": {"name": "unused"}, "spec": {"ports": [{"port": 80}]}}));
    shop.check(&[], 4, &["warning: Service default/unused"]).unwrap();

    // This comes last, because failed requests are reported for a minute.
    shop.patch(&json!({"kind": "Deployment", "spec": {"replicas": 0}}));
    eventually(|| shop.check(&[], 4, &["notes:", "Deployment default/web is scaled to zero"]));
    let ingress = shop.get(&path(&json!({"kind": "Ingress"}), Some("web")));
    let port = ingress["status"]["loadBalancer"]["ingress"][0]["ports"][0]["port"].as_u64().unwrap();
    let fails_with = |cause: &str| {
        eventually(|| {
            get_once((shop.cluster.address(), u16::try_from(port).unwrap()).into(), "/")?;
            shop.check(&[&viewer], 5, &[cause, "The proxy answered `503`", "affects: Ingress default/web"])
        });
    };
    fails_with("is scaled to zero");
    shop.patch(&json!({"kind": "Service", "spec": {"selector": {"app": "wbe"}}}));
    fails_with("app=wbe");
}

#[test]
fn a_write_that_a_full_disk_refuses_is_an_error_of_its_claim() {
    if !has_programs(&["unshare", "mount"]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let volumes = dir.path().join("nodes/dhow-1/volumes");
    let script = r#"mkdir -p "$0" && mount -t tmpfs -o size=1m none "$0" && exec "$@""#;
    let wrapper = ["unshare", "-Urm", "sh", "-c", script, volumes.to_str().unwrap()];
    if !Command::new("unshare").args(&wrapper[1..]).arg("true").output_in_time().unwrap().status.success() {
        return skip_unsupported(Capability::Namespaces);
    }
    let cluster = Cluster::start_with(&launcher().wrapped(wrapper), own_address(dir.path()), dir.path(), &[]);
    cluster.dhow(&["push", "tests/guests/ledger.wasm", "ledger:1"]);
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "100Mi"}}});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "shop"}, "spec": {
        "containers": [{"name": "main", "image": "ledger:1", "ports": [{"containerPort": 80}],
            "volumeMounts": [{"name": "default", "mountPath": "/data"}]}],
        "volumes": [{"name": "default", "ephemeral": {"volumeClaimTemplate": {"spec": claim}}}],
    }});
    cluster.dhow(&["apply", "-f", &cluster.manifest("shop", &pod.to_string())]);
    for object in ["pvc/shop-default", "pod/shop"] {
        eventually(|| {
            let answer = cluster.run(DHOW, &["get", "--raw", "/api/v1/namespaces/default/pods/shop:80/proxy/fill/4"]);
            let status = text(&cluster.run(DHOW, &["status", object]).stdout);
            let is_named =
                status.contains("error: PersistentVolumeClaim default/shop-default: The claim's disk is full");
            if is_named { Ok(()) } else { Err(format!("{answer:?}: {status}")) }
        });
    }
}

#[test]
fn refusals_count_only_after_a_server_has_started() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    cluster.dhow(&["push", "tests/guests/tool.wasm", "tool:1"]);
    let start = |name: &str, listens_on: &str, probe: Tree| {
        let at = std::net::SocketAddr::from((cluster.address(), cluster.free_port()));
        let ports = json!([{"containerPort": 7000, "hostPort": at.port()}]);
        // The hook delays the listener, while the first container is already probed.
        let containers = json!([
            {"name": "port", "image": "tool:1", "args": ["sleep"], "ports": ports, "readinessProbe": probe},
            {"name": "delay", "image": "tool:1", "args": ["sleep"], "lifecycle": {"postStart": {"sleep": {"seconds": 1}}}},
            {"name": "server", "image": "tool:1", "args": ["echo", listens_on]},
        ]);
        let spec = json!({"containers": containers, "terminationGracePeriodSeconds": 1});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
        cluster.dhow(&["apply", "-f", &cluster.manifest(name, &pod.to_string())]);
        at
    };
    let conditions = |name: &str| cluster.dhow(&["get", "pod", name, "-o", "jsonpath={.status.conditions}"]);
    let probe = |port: u16| json!({"tcpSocket": {"port": port}});
    start("probed", "7000", probe(7000));
    let called = start("called", "7000", Tree::Null);
    eventually(|| if exchange(called, b"hello")?.is_empty() { Err("no reply".to_owned()) } else { Ok(()) });

    // Its verdict also shows that the others have been sampled.
    let deaf = start("deaf", "7001", probe(7001));
    eventually(|| {
        drop(exchange(deaf, b"hello"));
        let status = cluster.dhow(&["status", "pod/deaf"]);
        if status.contains("nothing listens on port 7000; the Pod listens on port 7001") { Ok(()) } else { Err(status) }
    });
    let healthy = ["probed", "called"].map(conditions);
    assert!(!healthy.concat().contains("WorkFailing"), "{healthy:?}");
}

struct Shop {
    cluster: Cluster,
    client: Client,
    runtime: Runtime,
}

enum Repair {
    Delete(String),
    /// A JSON patch that restores the changed fields.
    Restore(String, Tree),
}

impl Shop {
    fn get(&self, path: &str) -> Tree {
        self.runtime.block_on(self.client.get(path)).unwrap()
    }

    fn create(&self, object: &Tree) -> Repair {
        let mut object = object.clone();
        object["apiVersion"] = api_version(&object).into();
        meta::set_default(&mut object, "metadata.name", "web");
        self.runtime.block_on(self.client.create(&path(&object, None), &object)).unwrap();
        Repair::Delete(path(&object, Some(meta::name(&object))))
    }

    fn patch(&self, patch: &Tree) -> Repair {
        let node = || meta::name(&self.get("/api/v1/nodes")["items"][0]).to_owned();
        let name = patch["metadata"]["name"].as_str().unwrap_or("web").to_owned();
        let path = path(patch, Some(&if patch["kind"] == "Node" { node() } else { name }));
        let before = self.get(&path);
        let kind = if patch["kind"] == "Deployment" { PatchType::Strategic } else { PatchType::Merge };
        self.runtime.block_on(self.client.patch(&path, kind, patch)).unwrap();
        let fields = ["/spec", "/data", "/metadata/labels"].into_iter().filter(|field| patch.pointer(field).is_some());
        let restore = fields.map(|field| json!({"op": "add", "path": field, "value": before.pointer(field)}));
        Repair::Restore(path, restore.collect())
    }

    fn repair(&self, repair: Repair) {
        let options = json!({"propagationPolicy": "Background"});
        let done = match repair {
            Repair::Delete(path) => self.runtime.block_on(self.client.delete(&path, Some(&options))),
            Repair::Restore(path, patch) => self.runtime.block_on(self.client.patch(&path, PatchType::Json, &patch)),
        };
        done.unwrap();
    }

    /// Returns the flag that selects a user with the role `view` in the namespace.
    fn viewer(&self) -> String {
        let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}});
        let token = self.client.create("/api/v1/namespaces/default/serviceaccounts/default/token", &request);
        let mut config = yaml(&std::fs::read_to_string(self.cluster.kubeconfig()).unwrap());
        config["users"][0]["user"] = json!({"token": self.runtime.block_on(token).unwrap()["status"]["token"]});
        format!("--kubeconfig={}", self.cluster.manifest("viewer", &config.to_string()))
    }

    /// Checks the exit code and the text of `dhow status --check`.
    fn check(&self, flags: &[&str], code: i32, words: &[&str]) -> Result<(), String> {
        let output = self.cluster.run(DHOW, &[&["status", "--check"], flags].concat());
        let report = text(&output.stdout);
        let is_right = output.status.code() == Some(code) && words.iter().all(|words| report.contains(words));
        if is_right { Ok(()) } else { Err(format!("{}: {report}{}", output.status, text(&output.stderr))) }
    }

    fn status(&self) -> Tree {
        serde_json::from_str(&self.cluster.dhow(&["status", "-o", "json"])).unwrap()
    }

    fn wait_for_problem(&self, fault: &str, expected: &Tree) {
        let is_expected = |problem: &Tree| {
            problem["object"]["kind"] == expected[0]
                && problem["code"] == expected[1]
                && meta::text(problem, "cause").contains(expected[2].as_str().unwrap())
                && !meta::text(problem, "next").is_empty()
        };
        eventually(|| {
            let report = self.status();
            let is_named = meta::list(&report, "problems").iter().any(is_expected);
            if is_named { Ok(()) } else { Err(format!("{fault}: no {expected} in {:#}", report["problems"])) }
        });
    }

    fn wait_until_healthy(&self, after: &str) {
        eventually(|| {
            let report = self.status();
            let is_healthy =
                report["verdict"] == "healthy" && report["totals"]["pods"] == json!({"ready": 1, "total": 1});
            if is_healthy { Ok(()) } else { Err(format!("after {after}: {report:#}")) }
        });
    }
}

/// Expands the shorthands `pod` and `container` into a patch of the Deployment.
fn template_patch(fault: &Tree) -> Option<Tree> {
    let mut spec = fault["pod"].clone();
    if let Some(container) = fault.get("container") {
        spec["containers"] = json!([container]);
        spec["containers"][0]["name"] = "web".into();
    }
    spec.is_object().then(|| json!({"kind": "Deployment", "spec": {"template": {"spec": spec}}}))
}

fn api_version(object: &Tree) -> String {
    let built_in = || Kinds::built_in().all().iter().find(|kind| object["kind"] == kind.kind()).unwrap().api_version();
    object["apiVersion"].as_str().map_or_else(built_in, str::to_owned)
}

fn path(object: &Tree, name: Option<&str>) -> String {
    let (api_version, kind) = (api_version(object), meta::kind(object).to_lowercase());
    let (group, version) = api_version.split_once('/').unwrap_or(("", &api_version));
    let plural = format!("{kind}{}", if kind.ends_with('s') { "es" } else { "s" });
    let is_global = ["node", "namespace", "validatingwebhookconfiguration", "apiservice"].contains(&kind.as_str());
    resource_path(group, version, &plural, (!is_global).then_some("default"), name)
}

fn plan() -> Tree {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/e2e/diagnosis/faults.yaml");
    let (mut plan, now) = (std::fs::read_to_string(file).unwrap(), dhow_tasks::now());
    let ca = Ca::create("test", now.shifted(-200 * DAY_MS)).unwrap();
    for (name, host, age_days) in [("$VALID", "shop.test", 1), ("$EXPIRED", "shop.test", 100), ("$OTHER", "a.test", 1)]
    {
        let subject = Subject { common_name: host.into(), organizations: Vec::new() };
        let (from, life_ms) = (now.shifted(-age_days * DAY_MS), 90 * DAY_MS.unsigned_abs());
        let issued = ca.issue(&subject, &[San::Dns(host.into())], Usage::Server, from, life_ms).unwrap();
        let data = json!({"tls.crt": STANDARD.encode(&issued.cert_pem), "tls.key": STANDARD.encode(&issued.key_pem)});
        plan = plan.replace(name, &data.to_string());
    }
    yaml(&plan)
}

fn yaml(text: &str) -> Tree {
    dhow_cli_core::yaml::read(text).unwrap().remove(0)
}
