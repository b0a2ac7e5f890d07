//! One namespace tries to take or use up everything that a cluster shares, while another serves, pushes and deploys.
//!
//! `DHOW_TEST_TRIAL=TEXT` selects the trials whose names contain the text.

mod control;
mod memory;
mod pools;
mod ports;
mod set_up;
mod trust;

use std::cell::Cell;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use serde_json::json;

use crate::harness::{Cluster, DHOW, eventually, find_kubectl, get_once, http_get, text};

type Trial = (&'static str, fn(&Teams));

/// Each one acts as `team-b`, calls [`Teams::check_quiet_team`] while its load lasts, and removes what it has created.
#[rustfmt::skip]
const TRIALS: &[Trial] = &[
    ("ports", ports::take_ports),
    ("variables", set_up::many_variables),
    ("handles", memory::hoarded_handles),
    ("projected files", set_up::one_secret_under_many_paths),
    ("instance slots", pools::all_instance_slots),
    ("pulls", pools::silent_registry),
    ("exec of files", pools::programs_from_files),
    ("sparse file", trust::sparse_file_in_a_backup),
    ("loopback pull", trust::pull_from_the_loopback),
    ("uploads", control::unfinished_uploads),
    ("image storage", control::too_many_images),
    ("unread responses", control::unread_responses),
    ("rollout under a quota", control::rollout_under_a_quota),
];

/// The Ingress has the host that [`get_once`] sends.
const QUIET_APPLICATION: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: 'hello-http:1.0', ports: [{containerPort: 8080}]}]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: PORT, targetPort: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  rules: [{host: x, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: PORT}}}}]}}]
";

const HELLO: &str = "samples/hello-http/hello-http.wasm";

/// A user with `edit` in one strictly isolated namespace.
struct Team<'a> {
    cluster: &'a Cluster,
    kubectl: &'a str,
    kubeconfig: PathBuf,
}

impl<'a> Team<'a> {
    fn create(cluster: &'a Cluster, kubectl: &'a str, name: &str) -> Self {
        let admin = |line: String| cluster.ok(kubectl, &line.split(' ').collect::<Vec<_>>());
        admin(format!("create namespace {name}"));
        admin(format!("label namespace {name} dhow.dev/isolation=strict pod-security.kubernetes.io/enforce=baseline"));
        admin(format!("-n {name} create serviceaccount user"));
        admin(format!("-n {name} create rolebinding user --clusterrole edit --serviceaccount {name}:user"));
        let mut config: serde_json::Value = serde_json::from_str(&admin("config view --raw -o json".into())).unwrap();
        config["users"][0]["user"] = json!({"token": admin(format!("-n {name} create token user")).trim()});
        config["contexts"][0]["context"]["namespace"] = name.into();
        Self {
            cluster,
            kubectl,
            kubeconfig: cluster.manifest(&format!("{name}.kubeconfig"), &config.to_string()).into(),
        }
    }

    fn run(&self, program: &str, args: &[&str]) -> Output {
        self.cluster.run("env", &[&[&*format!("KUBECONFIG={}", self.kubeconfig.display()), program], args].concat())
    }

    #[track_caller]
    fn kubectl(&self, args: &[&str]) -> String {
        succeeded(self.run(self.kubectl, args))
    }

    #[track_caller]
    fn dhow(&self, args: &[&str]) -> String {
        succeeded(self.run(DHOW, args))
    }

    /// Creates the objects of a manifest. Warnings and errors are in the standard error of the result.
    fn try_create(&self, manifest: &str) -> Output {
        self.run(self.kubectl, &["create", "--validate=false", "-f", &self.cluster.manifest("objects.yaml", manifest)])
    }

    #[track_caller]
    fn create_objects(&self, manifest: &str) {
        succeeded(self.try_create(manifest));
    }

    /// Waits until the output of `kubectl` contains the text.
    #[track_caller]
    fn wait_for(&self, args: &[&str], wanted: &str) {
        eventually(|| {
            let output = self.kubectl(args);
            if output.contains(wanted) { Ok(()) } else { Err(output) }
        });
    }

    #[track_caller]
    fn wait_until_ready(&self, pod: &str) {
        self.wait_for(&["get", "pod", pod], "Running");
        self.kubectl(&["wait", "--for=condition=Ready", "--timeout=60s", "pod", pod]);
    }
}

#[track_caller]
fn succeeded(output: Output) -> String {
    assert!(output.status.success(), "{}\n{}", text(&output.stdout), text(&output.stderr));
    text(&output.stdout)
}

struct Teams<'a> {
    cluster: &'a Cluster,
    /// `team-a`, with [`QUIET_APPLICATION`].
    quiet: Team<'a>,
    /// `team-b`.
    noisy: Team<'a>,
    ingress: SocketAddr,
    /// The port of the quiet team's Service.
    load_balancer: SocketAddr,
    checks: Cell<u8>,
}

impl Teams<'_> {
    /// Checks that the quiet team still serves, and can push a new program and run it.
    fn check_quiet_team(&self) {
        assert_serves([self.ingress, self.load_balancer]);
        let number = self.checks.replace(self.checks.get() + 1);
        // A custom section makes it a new program, which must be uploaded, pulled and compiled.
        let mut program = std::fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(HELLO)).unwrap();
        program.extend([0, 3, 1, b'n', number]);
        let (image, pod) = (format!("team-a/new:{number}"), format!("new-{number}"));
        self.quiet.dhow(&["push", &self.cluster.file("new.wasm", &program), &image]);
        self.quiet.kubectl(&["run", &pod, "--image", &image]);
        self.quiet.wait_until_ready(&pod);
        self.quiet.kubectl(&["logs", &pod]);
        self.quiet.kubectl(&["delete", "pod", &pod, "--wait=false"]);
    }
}

fn assert_serves(addresses: [SocketAddr; 2]) {
    for address in addresses {
        let answer = get_once(address, "/").unwrap_or_else(|error| error);
        assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("from web-"), "{address}: {answer}");
    }
}

#[test]
fn one_namespace_cannot_disturb_another() {
    let Some((kubectl, _)) = find_kubectl() else { return };
    let dir = tempfile::tempdir().unwrap();
    // The cluster has an address of its own, so fixed ports are free.
    let cluster = Cluster::start(dir.path(), &["--ingress-http-port", "18080", "--ingress-https-port", "18443"]);
    let addresses @ [ingress, load_balancer] = [18080, 15432].map(|port| SocketAddr::new(cluster.address(), port));
    let [quiet, noisy] = ["team-a", "team-b"].map(|name| Team::create(&cluster, &kubectl, name));
    cluster.dhow(&["push", HELLO, "hello-http:1.0"]);
    quiet.create_objects(&QUIET_APPLICATION.replace("PORT", &load_balancer.port().to_string()));
    for address in addresses {
        http_get(address, "/");
    }

    let teams = Teams { cluster: &cluster, quiet, noisy, ingress, load_balancer, checks: Cell::new(0) };
    let selected = std::env::var("DHOW_TEST_TRIAL").unwrap_or_default();
    for (name, trial) in TRIALS.iter().filter(|(name, _)| name.contains(&selected)) {
        println!("trial: {name}");
        std::thread::scope(|scope| {
            let (_running, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                while ended.recv_timeout(Duration::from_millis(200)) == Err(RecvTimeoutError::Timeout) {
                    assert_serves(addresses);
                }
            });
            trial(&teams);
        });
    }
    assert!(teams.checks.get() > 0, "no trial has checked the quiet team");
}
