//! Tests the everyday commands of the `dhow` client against a cluster.

use crate::harness::{Cluster, DHOW, eventually, exchange, http_get, launcher, text};
use dhow_testing::{CommandExt as _, ON_FULL_DISKS, Process};
use std::net::SocketAddr;
use std::path::Path;

const HELLO: &str = "samples/hello-http/hello-http.wasm";
/// Answers with other words than [`HELLO`].
const HELLO_P3: &str = "samples/hello-p3/hello-p3.wasm";

/// The address that `dhow run` has printed.
#[track_caller]
fn address(said: &str) -> SocketAddr {
    let url = said.lines().find_map(|line| line.strip_prefix("ready: ")).unwrap_or_else(|| panic!("{said}"));
    url.trim_start_matches("http://").parse().unwrap_or_else(|_| panic!("{said}"))
}

#[test]
fn a_program_is_run_reached_and_replaced_by_one_command() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let answer = |said: &str| http_get(address(said), "/x");

    let first = cluster.dhow(&["run", "web", "--image", HELLO]);
    assert!(first.contains("deployment.apps/web created\n"), "{first}");
    assert!(answer(&first).contains("you asked for /x"), "{first}");
    let second = cluster.dhow(&["run", "web", "--image", HELLO_P3]);
    assert!(
        second.contains("deployment.apps/web configured\n") && second.contains("service/web unchanged\n"),
        "{second}"
    );
    assert!(answer(&second).contains("at a time"));
    assert_eq!(address(&first), address(&second));

    // New content under the same tag.
    for (file, says) in [(HELLO, "you asked for /x\n"), (HELLO_P3, "at a time")] {
        cluster.dhow(&["push", file, "app:1.0"]);
        let said = cluster.dhow(&["run", "tagged", "--image", "app:1.0"]);
        // A pod that ends may still answer.
        eventually(|| Some(answer(&said)).filter(|found| found.contains(says)).ok_or_else(|| format!("no {says}")));
    }

    let library = cluster.file("library.wasm", &wat::parse_str("(module (func (export \"add\")))").unwrap());
    for (args, says) in [
        (["run", "x", "--image", "absent:1.0"], "`absent:1.0`"),
        (["run", "x", "--image", &library], "built as a library"),
        (["run", "Web_1", "--image", HELLO], "is not a valid Service name"),
    ] {
        let err = cluster.refused(DHOW, &args);
        assert!(err.contains(says), "{err}");
    }
    assert_eq!(cluster.dhow(&["get", "deployments", "-o", "name"]), "deployment.apps/tagged\ndeployment.apps/web\n");
    let images = cluster.dhow(&["images"]);
    assert!(images.starts_with("IMAGE") && images.contains("\napp:1.0 ") && images.contains("sha256:"), "{images}");
    assert_eq!(cluster.dhow(&["images", "remove", "app:1.0"]), "image \"app:1.0\" removed\n");
    assert!(cluster.refused(DHOW, &["images", "remove", "app:1.0"]).contains("image `app:1.0` not found"));
    let err = cluster.refused(DHOW, &["run", "short", "--image", "dhow.dev/toolbox"]);
    assert!(err.contains("keeps being restarted"), "{err}");
    let pushed = cluster.run(DHOW, &["push", &library, "library:1.0"]);
    assert!(text(&pushed.stderr).contains("warning: no pod can run it"), "{pushed:?}");
}

const SPIN_MANIFEST: &str = r#"
spin_manifest_version = 2
application.name = "shop"
variables.backend.required = true
trigger.http = [
    { route = "/...", component = "front" },
    { route = "/ok", static_response = { body = "fine" } },
    { route = { private = true }, component = "back" },
]
component.front = { source = "http.wasm", allowed_outbound_hosts = ["http://{{ backend }}.spin.internal"] }
component.back = { source = "http.wasm", environment.ROLE = "private", files = ["*.toml"] }
"#;

#[test]
fn a_spin_application_runs_from_its_directory() {
    let (dir, app) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let cluster = Cluster::start(dir.path(), &[]);
    let guest = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/guests/http.wasm");
    std::fs::copy(guest, app.path().join("http.wasm")).unwrap();
    std::fs::write(app.path().join("spin.toml"), SPIN_MANIFEST).unwrap();
    let run = ["run", "shop", "--image", app.path().to_str().unwrap()];
    let err = cluster.refused(DHOW, &run);
    assert!(err.contains("set the environment variable SPIN_VARIABLE_BACKEND"), "{err}");
    let at = address(&cluster.dhow(&[&run[..], &["--env", "SPIN_VARIABLE_BACKEND=back"]].concat()));
    assert_eq!(http_get(at, "/fetch?back.spin.internal/env?ROLE"), "200 private");
    assert_eq!([http_get(at, "/env?ROLE"), http_get(at, "/ok")], ["unset", "fine"]);
}

fn forward(cluster: &Cluster, args: &[&str]) -> (Process, SocketAddr) {
    let (forward, lines) =
        Process::with_lines("port-forward", cluster.client().arg("port-forward").args(args)).unwrap();
    let line = lines.after("Forwarding from ");
    let address = line.split(' ').next().and_then(|address| address.parse().ok());
    (forward, address.unwrap_or_else(|| panic!("{line}")))
}

#[test]
fn ports_are_forwarded_and_deployments_changed_in_kubectls_words() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    cluster.push_samples();
    for sample in ["hello-http/hello-http", "echo-tcp/echo-tcp"] {
        cluster.dhow(&["apply", "-f", &cluster.sample(&format!("samples/{sample}.yaml"))]);
    }
    cluster.dhow(&["rollout", "status", "deployment/echo-tcp"]);
    cluster.dhow(&["rollout", "status", "deployment/hello-http"]);

    let (_forward, web) = forward(&cluster, &["service/hello-http", ":80"]);
    assert!(http_get(web, "/there").contains("you asked for /there"));
    // The program answers after the client has closed its side, and more than one message's worth.
    let (_forward, echo) = forward(&cluster, &["deployment/echo-tcp", ":7000"]);
    let long = "ahoy ".repeat(100_000);
    assert!(exchange(echo, long.as_bytes()).unwrap() == long);

    let log = cluster.dhow(&["logs", "-l", "app=hello-http", "--prefix", "--tail", "1000"]);
    assert!(log.lines().all(|line| line.starts_with("[pod/hello-http-")) && log.contains("GET /there\n"), "{log}");

    let image = |expected: &str| {
        let found = cluster.dhow(&["get", "deployment", "hello-http", "-o", "jsonpath={..image}"]);
        assert_eq!(found, expected);
    };
    let target = "deployment/hello-http";
    for (args, says) in [
        (&["rollout", "pause", target][..], "deployment.apps/hello-http paused\n"),
        (&["set", "image", target, "hello=hello-p3:1.0"], "deployment.apps/hello-http image updated\n"),
        (&["rollout", "resume", target], "deployment.apps/hello-http resumed\n"),
        (&["set", "image", target, "*=hello-p3:1.0"], ""),
    ] {
        assert_eq!(cluster.dhow(args), says, "{args:?}");
    }
    image("hello-p3:1.0");
    for (args, says) in [
        (&["rollout", "resume", target][..], "is not paused"),
        (&["set", "image", target, "other=x"], "unable to find container named \"other\"; it has hello"),
        (&["port-forward", "service/hello-http", ":81"], "has no port 81; it has 80"),
    ] {
        let err = cluster.refused(DHOW, args);
        assert!(err.contains(says), "{err}");
    }
    assert!(cluster.dhow(&["version"]).contains("Server: v1.37"));
    assert!(
        cluster.dhow(&["get", "nodes", "-o", "yaml"]).contains(concat!("dhow.dev/build: ", env!("CARGO_PKG_VERSION")))
    );
    assert_eq!(cluster.dhow(&["delete", target, "--no-wait"]), "deployment.apps \"hello-http\" deleted\n");
}

#[test]
fn manifests_are_read_and_compared_as_kubectl_does() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let apply = |text: &str| cluster.dhow(&["apply", "-f", &cluster.manifest("m.yaml", text)]);
    let data = |what: &str| cluster.dhow(&["get", what, "-o", "jsonpath={.data}"]);
    apply(
        "\u{feff}apiVersion: v1\nkind: ConfigMap\nmetadata: {name: m}\ndata:\n  <<: {one: \"1\"}\n  two: 'yes'\nimmutable: no\n",
    );
    assert_eq!(data("configmap/m"), r#"{"one":"1","two":"yes"}"#);
    let secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: s}\nstringData:\n  user: app\n";
    apply(&format!("{secret}  old: x\n"));
    assert!(apply(secret).contains("configured"));
    assert_eq!(data("secret/s"), r#"{"user":"YXBw"}"#, "`old` is gone");
    assert!(apply(secret).contains("unchanged"));
}

/// Ends the cluster of a data directory when the test ends in any way.
struct Down<'a>(&'a Path);

impl Drop for Down<'_> {
    fn drop(&mut self) {
        // It may have been stopped.
        let _stopped = launcher().command().args(["down", "--data-dir"]).arg(self.0).output_in_time();
    }
}

#[test]
fn a_cluster_joins_a_kubeconfig_and_runs_in_the_background() {
    let dir = tempfile::tempdir().unwrap();
    let (data, config) = (dir.path().join("data"), dir.path().join("config"));
    std::fs::write(&config, "clusters: [{name: prod, cluster: {server: 'https://prod:1'}}]\ncurrent-context: prod\n")
        .unwrap();
    let dhow = |args: &[&str], data: &Path| {
        let mut command = launcher().command();
        let output =
            command.env("KUBECONFIG", &config).args(args).arg("--data-dir").arg(data).output_in_time().unwrap();
        (output.status.success(), text(&output.stdout), text(&output.stderr))
    };
    let path = config.display().to_string();
    let up = ["up", "--detach", "--bind", "127.0.0.1:0", "--kubeconfig", &path, ON_FULL_DISKS[0], ON_FULL_DISKS[1]];
    let _down = Down(&data);
    let (is_up, said, err) = dhow(&up, &data);
    assert!(is_up && said.contains("ready: https://127.0.0.1:"), "{said}{err}");
    let merged = std::fs::read_to_string(&config).unwrap();
    assert!(merged.contains("https://prod:1") && merged.contains("current-context: dhow\n"), "{merged}");
    let nodes = launcher().client(&config).args(["get", "nodes"]).output_in_time().unwrap();
    assert!(text(&nodes.stdout).contains("Ready"), "{nodes:?}");

    let (again, _, err) = dhow(&up, &data);
    assert!(!again && err.contains("a cluster is already running in"), "{err}");
    let (is_down, said, err) = dhow(&["down"], &data);
    assert!(is_down && said.starts_with("stopped: "), "{said}{err}");
    let (again, _, err) = dhow(&["down"], &data);
    assert!(!again && err.contains("no cluster is running in"), "{err}");

    std::fs::write(&config, "a: b: c\n").unwrap();
    let (is_up, _, err) = dhow(&up, &data);
    assert!(
        !is_up && err.contains("was not modified") && std::fs::read_to_string(&config).unwrap() == "a: b: c\n",
        "{err}"
    );
}
