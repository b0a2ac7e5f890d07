//! Tests `samples/prometheus` with `promtool`, and with a real Prometheus that scrapes a cluster.

use crate::harness::{eventually, has_programs, launcher, own_address, text, tool};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use dhow_testing::{ChildExt as _, CommandExt as _, Lines, Missing, Node, ON_FULL_DISKS, Process, skip};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../samples/prometheus");

/// The address in `prometheus.yaml` that users replace.
const PLACEHOLDER: &str = "192.168.1.10:6443";

/// A Pod that serves one metric. Its two declared ports must give one target.
const POD: &str = r#"
apiVersion: v1
kind: ConfigMap
metadata: {name: page}
data: {page.txt: "shop_orders 7\n"}
---
apiVersion: v1
kind: Pod
metadata:
  name: shop
  annotations: {prometheus.io/scrape: "true", prometheus.io/port: "80", prometheus.io/path: /page.txt}
spec:
  containers:
    - name: web
      image: dhow.dev/static
      ports: [{containerPort: 80}, {containerPort: 81}]
      readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 1}
      volumeMounts: [{name: page, mountPath: /www}]
  volumes:
    - {name: page, configMap: {name: page}}
"#;

#[test]
fn every_alert_passes_its_cases() {
    if !has_prometheus() {
        return;
    }
    promtool(&["check", "rules", &format!("{SAMPLE}/alerts.yaml")]);
    promtool(&["test", "rules", &format!("{SAMPLE}/alerts.test.yaml")]);
    let (cases, manual) = (sample("alerts.test.yaml"), sample("../../docs/reference/metrics.md"));
    for alert in sample("alerts.yaml").lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        assert!(cases.contains(&format!("alertname=\"{alert}\"")), "{alert} has no case");
        assert!(manual.contains(&format!("`{alert}`")), "{alert} is not in the manual");
    }
}

#[test]
fn prometheus_scrapes_a_cluster_and_notices_dead_control_nodes() {
    if !has_prometheus_with_discovery() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let first = Server::start(dir.path(), "a", &[]);
    let token = first.dhow(&["token", "create", "--control"]);
    let join = ["--join", &first.url, "--token", token.trim()];
    let [second, third] = ["b", "c"].map(|name| Server::start(dir.path(), name, &join));
    let agent = launcher().agent(dir.path().join("edge"), &first.url).args(["--name", "edge", "--token", token.trim()]);
    let _agent = agent.args(ON_FULL_DISKS).stdout(Stdio::null()).spawn().unwrap();
    first.dhow(&["apply", "-f", &format!("{SAMPLE}/rbac.yaml")]);
    first.dhow(&["apply", "-f", &write(dir.path(), "pod.yaml", POD)]);

    let prometheus = Prometheus::start(dir.path(), &first);
    for (query, count) in [
        (r#"up{job="apiserver"} == 1"#, 3),
        (r#"up{job="kubelet", instance="edge", node="edge", metrics_path=~"/metrics(/cadvisor|/probes)?"} == 1"#, 3),
        (r#"shop_orders{job="pods", namespace="default", pod="shop", instance="shop:80"} == 7"#, 1),
        ("up", 8),
        ("dhow_diagnosis_unchecked == 0", 1),
        ("dhow_consensus_member_up == 1", 2),
        ("dhow_control_node_problems == 0", 3),
        // `promtool` accepts a histogram without the bucket `+Inf`, but it has no quantiles.
        ("histogram_quantile(0.99, dhow_store_sync_duration_seconds_bucket) > 0", 3),
        ("histogram_quantile(0.99, sum by (le) (apiserver_request_sli_duration_seconds_bucket)) > 0", 1),
        (r#"container_memory_working_set_bytes{namespace="default", pod="shop", container="web"}"#, 1),
        (r#"prober_probe_total{result="successful"}"#, 1),
        ("kubelet_pod_start_duration_seconds_count == 1", 1),
    ] {
        prometheus.wait_for(query, count);
    }
    rules_match_the_metrics(&prometheus);
    pages_pass_the_linter(dir.path(), &first);

    let lost = r#"ALERTS{alertname="DhowProblem", code="ControlNodeUnreachable", name="c"}"#;
    prometheus.wait_for(lost, 0);
    drop(third);
    prometheus.wait_for(lost, 1);
    // One of the two is a follower.
    for server in [&first, &second] {
        eventually(|| {
            let page = server.scrape(dir.path(), "/metrics/problems", &[])?;
            let is_complete = page.contains("ControlNodeUnreachable") && page.contains("dhow_diagnosis_unchecked 0");
            if is_complete { Ok(()) } else { Err(page) }
        });
    }

    let down = r#"ALERTS{alertname="DhowAPIDown", alertstate="firing", severity="critical"}"#;
    prometheus.wait_for(down, 0);
    drop(second);
    // Each of two scrapes fails, despite the cached page, and needs a new connection.
    let options = ["--http1.1", "--write-out", "<%{http_code} %{num_connects}>"];
    let responses = first.scrape(dir.path(), "/metrics/problems?[1-2]", &options).unwrap();
    assert_eq!(responses.matches("<503 1>").count(), 2, "{responses}");
    prometheus.wait_for(down, 1);
}

#[test]
fn failing_applications_page_someone_and_a_healthy_rollout_does_not() {
    if !has_prometheus_with_discovery() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), "a", &[]);
    let token = server.dhow(&["token", "create", "--agent"]);
    let agent =
        launcher().agent(dir.path().join("edge"), &server.url).args(["--name", "edge", "--token", token.trim()]);
    let _agent = agent.args(ON_FULL_DISKS).stdout(Stdio::null()).spawn().unwrap();
    server.dhow(&["push", concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/guests/ledger.wasm"), "ledger:1"]);
    server.dhow(&["apply", "-f", &format!("{SAMPLE}/rbac.yaml")]);
    let applications = include_str!("prometheus/applications.yaml");
    server.dhow(&["apply", "-f", &write(dir.path(), "applications.yaml", applications)]);
    for name in ["deployment/steady", "deployment/failing", "deployment/full", "daemonset/halted"] {
        server.dhow(&["rollout", "status", name]);
    }
    let prometheus = Prometheus::start(dir.path(), &server);
    server.dhow(&["set", "image", "daemonset/halted", "web=missing:1"]);
    server.dhow(&["rollout", "restart", "deployment/steady"]);
    let firing = r#"ALERTS{alertname="DhowProblem", alertstate="firing", severity="critical""#;
    let get = |name: &str, path: &str| {
        server.try_dhow(&["get", "--raw", &format!("/api/v1/namespaces/default/services/{name}:80/proxy{path}")])
    };
    for labels in [
        r#"kind="Deployment", name="failing", code="RequestsFailing""#,
        r#"kind="PersistentVolumeClaim", name="full", code="ClaimFull""#,
        r#"kind="Deployment", name="crashing""#,
        r#"kind="DaemonSet", name="halted", code="RolloutHalted""#,
    ] {
        eventually(|| {
            drop([get("failing", "/missing"), get("full", "/fill/4"), get("steady", "/missing")]);
            prometheus.has(&format!("count({firing}, {labels}}})"), 1)
        });
    }
    prometheus.wait_for(r#"max_over_time(dhow_problem{name="steady"}[1h])"#, 0);
    prometheus.wait_for(r#"kubelet_volume_stats_capacity_bytes{persistentvolumeclaim="full"} == 2 * 1024 * 1024"#, 1);
    assert!(
        server.dhow(&["status", "deployment/full"]).contains("PersistentVolumeClaim default/full: The claim is full")
    );
    assert_eq!(server.dhow(&["status", "deployment/steady", "--check"]), "problems: none\n");
}

/// Checks that every metric in a rule has series, and that the operands of every rule have matching labels.
fn rules_match_the_metrics(prometheus: &Prometheus) {
    let groups = eventually(|| prometheus.get("/api/v1/rules"))["groups"].take();
    let rules = groups.as_array().unwrap().iter().flat_map(|group| group["rules"].as_array().unwrap());
    let queries: Vec<&str> = rules.map(|rule| rule["query"].as_str().unwrap()).collect();
    let words = queries.iter().flat_map(|query| query.split(|it: char| !it.is_ascii_alphanumeric() && it != '_'));
    let is_metric =
        |word: &&str| ["apiserver_", "container_", "dhow_", "kubelet_"].iter().any(|it| word.starts_with(it));
    let names: BTreeSet<&str> = words.filter(is_metric).collect();
    assert!(names.len() > 10, "{names:?}");
    // It has series only while there is a problem.
    for name in names.into_iter().filter(|name| *name != "dhow_problem") {
        prometheus.wait_for(&format!("count({name})"), 1);
    }
    // With their thresholds moved, the rules that join two metrics must fire.
    for (threshold, moved) in [("< 0.1", "<= 1"), ("> 1000", ">= 0"), ("1.5 *", "-1 *")] {
        let query = queries.iter().find(|query| query.contains(threshold)).unwrap();
        let query = query.replace(threshold, moved).replace("seconds > 0", "seconds >= 0");
        prometheus.wait_for(&format!("count({query})"), 1);
    }
}

fn pages_pass_the_linter(dir: &Path, server: &Server) {
    let of_node = ["", "/cadvisor", "/resource", "/probes", "/slis"];
    let of_node = of_node.map(|page| format!("/api/v1/nodes/edge/proxy/metrics{page}"));
    for path in of_node.iter().map(String::as_str).chain(["/metrics", "/metrics/problems", "/metrics/slis"]) {
        let page = eventually(|| server.scrape(dir, path, &["--fail"]));
        assert!(page.contains("# TYPE"), "{path}: {page}");
        let mut linter = Command::new(tool("promtool"));
        linter.args(["check", "metrics"]).stdin(fs::File::open(write(dir, "page.txt", &page)).unwrap());
        let output = linter.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap().output_in_time().unwrap();
        assert!(output.status.success(), "{path}: {}", text(&output.stderr));
    }
}

/// Reports the test as skipped if a program is missing.
#[track_caller]
fn has_prometheus() -> bool {
    let runs = |name| Command::new(tool(name)).arg("--version").output_in_time().is_ok();
    let is_installed = runs("prometheus") && runs("promtool");
    if !is_installed {
        skip("Prometheus is not installed: run `.ci/install prometheus promtool`");
    }
    is_installed && has_programs(&["curl"])
}

/// Also reports the test as skipped if Prometheus was built without Kubernetes service discovery, as Debian 12's is.
#[track_caller]
fn has_prometheus_with_discovery() -> bool {
    has_prometheus() && dhow_testing::require_prometheus_discovery().map_err(Missing::skip).is_ok()
}

#[track_caller]
fn promtool(args: &[&str]) {
    let output = Command::new(tool("promtool")).args(args).output_in_time().unwrap();
    assert!(output.status.success(), "{args:?}: {}{}", text(&output.stdout), text(&output.stderr));
}

fn curl(options: &[&str], url: &str) -> Result<String, String> {
    let output = Command::new("curl").args(["-sS", "--noproxy", "*", url]).args(options).output_in_time().unwrap();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

fn sample(name: &str) -> String {
    fs::read_to_string(Path::new(SAMPLE).join(name)).unwrap()
}

/// Writes a file and returns its path.
fn write(dir: &Path, name: &str, content: &str) -> String {
    fs::write(dir.join(name), content).unwrap();
    dir.join(name).display().to_string()
}

/// A running control node.
struct Server {
    _node: Node,
    url: String,
    kubeconfig: PathBuf,
}

impl Server {
    fn start(dir: &Path, name: &str, more: &[&str]) -> Self {
        let node = launcher().server(dir.join(name), "127.0.0.1:0").flag("--name", name).args(more).start().unwrap();
        Self { url: node.ready().to_owned(), _node: node, kubeconfig: dir.join(name).join("dhow.kubeconfig") }
    }

    fn address(&self) -> &str {
        self.url.trim_start_matches("https://")
    }

    fn try_dhow(&self, args: &[&str]) -> Result<String, String> {
        launcher().client(&self.kubeconfig).args(args).try_run()
    }

    /// Requests a page with the credentials of the Prometheus in `dir`.
    fn scrape(&self, dir: &Path, path: &str, options: &[&str]) -> Result<String, String> {
        let (ca, token) = (dir.join("ca.crt"), fs::read_to_string(dir.join("token")).unwrap());
        let credentials = ["--cacert", ca.to_str().unwrap(), "--oauth2-bearer", &token];
        curl(&[&credentials[..], options].concat(), &format!("{}{path}", self.url))
    }

    /// Retries, because a busy machine can cause an election.
    #[track_caller]
    fn dhow(&self, args: &[&str]) -> String {
        eventually(|| self.try_dhow(args))
    }
}

/// A running Prometheus with the sample's files.
struct Prometheus {
    _process: Process,
    address: SocketAddr,
}

impl Prometheus {
    /// Follows the steps of `docs/operate/monitoring.md`, with shorter intervals.
    fn start(dir: &Path, server: &Server) -> Self {
        for key in ["token", "ca.crt"] {
            let value = eventually(|| {
                let secret = server.try_dhow(&["get", "secret", "prometheus", "-n", "kube-system", "-o", "json"])?;
                let value = serde_json::from_str::<Value>(&secret).unwrap()["data"][key].take();
                value.as_str().map(|value| BASE64_STANDARD.decode(value).unwrap()).ok_or(secret)
            });
            write(dir, key, &text(&value));
        }
        write(dir, "alerts.yaml", &sample("alerts.yaml").replace("for: 3m", "for: 4s").replace("for: 2m", "for: 4s"));
        let config = sample("prometheus.yaml").replace(PLACEHOLDER, server.address()).replace(": 30s", ": 2s");
        let config = write(dir, "prometheus.yaml", &config);
        promtool(&["check", "config", &config]);

        // Prometheus does not report the port that it gets for 0.
        let address = dhow_testing::reserve_address(own_address(dir)).unwrap();
        let mut command = Command::new(tool("prometheus"));
        command.current_dir(dir).args(["--config.file", &config, "--web.listen-address", &address.to_string()]);
        let mut process = Process::spawn(command.stderr(Stdio::piped())).unwrap();
        Lines::read("prometheus", process.stderr.take().unwrap()).line_with("Server is ready");
        Self { _process: process, address }
    }

    /// Returns the `data` of a response of its API.
    fn get(&self, path: &str) -> Result<Value, String> {
        let body = curl(&[], &format!("http://{}{path}", self.address))?;
        let mut response: Value = serde_json::from_str(&body).map_err(|_| body)?;
        if response["status"] == "success" { Ok(response["data"].take()) } else { Err(response.to_string()) }
    }

    /// Waits until a query has this many series.
    #[track_caller]
    fn wait_for(&self, query: &str, count: usize) {
        eventually(|| self.has(query, count));
    }

    fn has(&self, query: &str, count: usize) -> Result<(), String> {
        let encoded: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let result = self.get(&format!("/api/v1/query?query={encoded}"))?["result"].take();
        if result.as_array().unwrap().len() == count {
            return Ok(());
        }
        let targets = self.get("/api/v1/targets?state=active")?["activeTargets"].take();
        let state = |target: &Value| format!("\n{} {}", target["scrapeUrl"], target["lastError"]);
        let targets: String = targets.as_array().unwrap().iter().map(state).collect();
        Err(format!("`{query}` should have {count} series, but has {result}; the targets are:{targets}"))
    }
}
