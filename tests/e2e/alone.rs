//! Tests that a node which starts while no control node is reachable runs its Pods from its cached state.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};

use dhow_testing::ON_FULL_DISKS;

use crate::harness::{eventually, launcher, own_address};
use crate::members::Member;

/// A pod that says what a file of its volume holds, whose name its environment has. The toolbox says the same.
const SPEAKER: &str = "
apiVersion: v1
kind: ConfigMap
metadata: {name: words}
data: {word: a word, name: word}
---
apiVersion: v1
kind: Pod
metadata: {name: speaker}
spec:
  terminationGracePeriodSeconds: 0
  volumes: [{name: words, configMap: {name: words}}]
  containers:
  - name: c
    image: tool:1.0
    imagePullPolicy: Always
    command: [tool, follow, /words/$(NAME)]
    env: [{name: NAME, valueFrom: {configMapKeyRef: {name: words, key: name}}}]
    volumeMounts: [{name: words, mountPath: /words}]
  - {name: shell, image: busybox, command: [sh, -c, 'echo a word; sleep 3600']}
";

/// Returns the agent's log files whose names contain a text.
pub(crate) fn logs(data: &Path, of: &str) -> Vec<PathBuf> {
    log_dir_files(data, of, ".log")
}

fn log_dir_files(data: &Path, of: &str, extension: &str) -> Vec<PathBuf> {
    let below = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let files = below(&data.join("logs")).flat_map(|dir| below(&dir).collect::<Vec<_>>());
    files.filter(|file| file.to_str().is_some_and(|name| name.contains(of) && name.contains(extension))).collect()
}

/// How many starts of the pod's container have said it, as the agent's logs have them.
fn spoken(data: &Path) -> usize {
    logs(data, "").iter().filter(|log| fs::read_to_string(log).is_ok_and(|said| said.contains("a word"))).count()
}

fn is_spoken(data: &Path, starts: usize) {
    eventually(|| match spoken(data) {
        found if found == starts => Ok(()),
        found => Err(format!("{found} of {starts} starts")),
    });
}

#[test]
fn pods_start_with_their_node_though_no_control_node_answers() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("device");
    let mut server = Member::first(dir.path());
    server.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    let token = server.dhow(&["token", "create", "--agent"]);
    let agent = || launcher().agent(&data, &server.url).flag("--name", "device").args(ON_FULL_DISKS);
    let first = agent().flag("--token", token.trim()).start().unwrap();
    let manifest = dir.path().join("speaker.yaml");
    fs::write(&manifest, SPEAKER).unwrap();
    server.dhow(&["apply", "-f", manifest.to_str().unwrap()]);
    is_spoken(&data, 2);
    eventually(|| {
        let known = fs::read_to_string(data.join("last-known")).unwrap_or_default();
        if known.contains("\"phase\":\"Running\"") { Ok(()) } else { Err(known) }
    });

    let mut again = agent();
    drop(first);
    fs::write(&manifest, SPEAKER.replace("word: a word", "word: changed offline")).unwrap();
    server.dhow(&["apply", "-f", manifest.to_str().unwrap()]);
    server.kill();
    let _second = again.spawn().unwrap();
    is_spoken(&data, 4);

    // From now on the control node's word holds.
    server.restart();
    let path = "jsonpath={.status.phase} {.status.containerStatuses[0].restartCount}";
    eventually(|| match server.try_dhow(&["get", "pod", "speaker", "-o", path])? {
        state if state.trim() == "Running 1" => Ok(()),
        state => Err(state),
    });
    let is_changed = |log: &PathBuf| fs::read_to_string(log).is_ok_and(|said| said.contains("changed offline"));
    eventually(|| logs(&data, "").into_iter().find(is_changed).ok_or("the volume is outdated".to_owned()));
    server.dhow(&["delete", "pod", "speaker"]);
    let gone = || server.try_dhow(&["get", "pod", "speaker"]).err().filter(|why| why.contains("not found"));
    eventually(|| gone().ok_or_else(|| "it is still there".to_owned()));
}

/// A server that needs a Secret and an init container; routes to it, one with a password; a server without Secrets; work
/// that cannot start before the directory `later` exists; and two DNS clients, of which a policy isolates one.
const SHOP: &str = r#"
apiVersion: v1
kind: List
items:
- apiVersion: networking.k8s.io/v1
  kind: NetworkPolicy
  metadata: {name: caged}
  spec: {podSelector: {matchLabels: {app: caged}}, policyTypes: [Egress]}
- {apiVersion: v1, kind: Secret, metadata: {name: till}, stringData: {PIN: "4711"}}
- {apiVersion: v1, kind: Secret, metadata: {name: staff}, stringData: {auth: "ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="}}
- apiVersion: v1
  kind: Pod
  metadata: {name: shop, labels: {app: shop}}
  spec:
    volumes: [{name: out, hostPath: {path: OUT}}]
    initContainers:
    - {name: init, image: "tool:1.0", command: [tool, append, /out/init, x], volumeMounts: [{name: out, mountPath: /out}]}
    containers:
    - name: c
      image: hello:1.0
      envFrom: [{secretRef: {name: till}}, {configMapRef: {name: missing, optional: true}}]
- {apiVersion: v1, kind: Pod, metadata: {name: plain, labels: {app: plain}}, spec: {containers: [{name: c, image: "hello:1.0"}]}}
- apiVersion: v1
  kind: Pod
  metadata: {name: work}
  spec:
    restartPolicy: Never
    volumes: [{name: out, hostPath: {path: OUT/later, type: Directory}}]
    containers:
    - {name: c, image: "tool:1.0", command: [tool, append, /out/work, x], volumeMounts: [{name: out, mountPath: /out}]}
- {apiVersion: v1, kind: Service, metadata: {name: shop}, spec: {selector: {app: shop}, ports: [{port: 8080}]}}
- {apiVersion: v1, kind: Service, metadata: {name: plain}, spec: {selector: {app: plain}, ports: [{port: 8080}]}}
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  metadata: {name: open}
  spec:
    rules:
    - {host: shop.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 8080}}}}]}}
    - {host: plain.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: plain, port: {number: 8080}}}}]}}
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  metadata:
    name: staff
    annotations: {nginx.ingress.kubernetes.io/auth-type: basic, nginx.ingress.kubernetes.io/auth-secret: staff}
  spec:
    rules:
    - {host: staff.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 8080}}}}]}}
- apiVersion: gateway.networking.k8s.io/v1
  kind: Gateway
  metadata: {name: door}
  spec: {gatewayClassName: dhow, listeners: [{name: http, protocol: HTTP, port: 80, hostname: door.test}]}
- apiVersion: gateway.networking.k8s.io/v1
  kind: HTTPRoute
  metadata: {name: door}
  spec: {parentRefs: [{name: door}], rules: [{backendRefs: [{name: shop, port: 8080}]}]}
- apiVersion: v1
  kind: Pod
  metadata: {name: free}
  spec: {containers: [{name: c, image: "tool:1.0", command: [tool, resolve, shop.default.svc.cluster.local]}]}
- apiVersion: v1
  kind: Pod
  metadata: {name: caged, labels: {app: caged}}
  spec: {containers: [{name: c, image: "tool:1.0", command: [tool, resolve, shop.default.svc.cluster.local]}]}
"#;

/// Waits until a request with these headers gets a status.
#[track_caller]
fn answers(at: SocketAddr, headers: &str, status: &str) {
    let ask = || {
        let (mut stream, mut answer) = (TcpStream::connect(at)?, String::new());
        write!(stream, "GET / HTTP/1.1\r\n{headers}\r\nconnection: close\r\n\r\n")?;
        stream.read_to_string(&mut answer).map(|_| answer)
    };
    eventually(|| match ask() {
        Ok(answer) if answer.starts_with(&format!("HTTP/1.1 {status}")) => Ok(()),
        other => Err(format!("{headers}: {other:?}")),
    });
}

#[test]
fn routes_policies_secrets_and_finished_work_survive_offline_reboots() {
    let dir = tempfile::tempdir().unwrap();
    let (data, out) = (dir.path().join("device"), dir.path().join("out"));
    fs::create_dir(&out).unwrap();
    let mut server = Member::first(dir.path());
    server.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    server.dhow(&["push", "samples/hello-http/hello-http.wasm", "hello:1.0"]);
    let (url, token) = (server.url.clone(), server.dhow(&["token", "create", "--agent"]));
    let at = dhow_testing::reserve_address(own_address(&data)).unwrap();
    let boot = |flags: &[&str]| {
        logs(&data, "").iter().for_each(|log| fs::remove_file(log).unwrap());
        let agent = launcher().agent(&data, &url).args(["--name", "device", "--token", token.trim()]);
        let agent = agent.args(["--node-ip", &at.ip().to_string(), "--ingress-http-port", &at.port().to_string()]);
        agent.flag("--allow-host-path", &out).args(ON_FULL_DISKS).args(flags).spawn().unwrap()
    };
    let is_isolated = || {
        for (pod, is_denied) in [("_free_", false), ("_caged_", true)] {
            let said = |log: &PathBuf| fs::read_to_string(log).ok().filter(|said| !said.is_empty());
            let said = eventually(|| logs(&data, pod).iter().find_map(said).ok_or(format!("{pod} is silent")));
            assert_eq!(said.contains("error"), is_denied, "{pod}: {said}");
        }
    };
    let serves = || {
        answers(at, "host: shop.test", "200");
        answers(at, "host: door.test", "200");
        answers(at, "host: staff.test\r\nauthorization: Basic YW5uOnBhc3N3b3Jk", "200");
        answers(at, "host: staff.test", "401");
        is_isolated();
    };
    let saved = |name: &str| fs::read_to_string(data.join(name)).unwrap_or_default();

    let mut device = boot(&["--keep-secrets"]);
    let manifest = dir.path().join("shop.yaml");
    fs::write(&manifest, SHOP.replace("OUT", out.to_str().unwrap())).unwrap();
    // The kinds of the Gateway API appear a moment after the first start.
    eventually(|| server.try_dhow(&["apply", "-f", manifest.to_str().unwrap()]));
    serves();
    // The mark waits for a sync of the whole file system, which can take longer than an agent may take to stop.
    eventually(|| saved("last-known.copy").find("initialized/").ok_or("the init container is not marked".to_owned()));
    // An orderly shutdown leaves EndpointSlices in which the Pods are not ready.
    device.terminate().unwrap();
    assert!(saved("last-known").contains("secret/default/till") && !saved("last-known").contains("NDcxMQ"));
    server.kill();

    fs::create_dir(out.join("later")).unwrap();
    let device = boot(&["--keep-secrets"]);
    serves();
    let is_written = |exit: &PathBuf| fs::metadata(exit).is_ok_and(|file| file.len() > 0);
    let exit = || log_dir_files(&data, "_work_", ".exit").into_iter().find(is_written);
    eventually(|| exit().ok_or("the work has not finished".to_owned()));
    eventually(|| {
        let is_start = |line: &str| line.starts_with("event/work.") && line.contains("Started container");
        if saved("last-known.copy").lines().any(is_start) { Ok(()) } else { Err("no event was saved".to_owned()) }
    });
    drop(device);

    // A power cut, which also damages the line with the policy.
    fs::write(data.join("last-known"), saved("last-known").replace("networkpolicy/", "networkpolicx/")).unwrap();
    let device = boot(&["--keep-secrets"]);
    serves();
    server.restart();
    let shows = |args: &[&str], text: &str| {
        eventually(|| server.try_dhow(args).and_then(|said| if said.contains(text) { Ok(()) } else { Err(said) }));
    };
    shows(&["get", "pod", "work", "-o", "jsonpath={.status.phase}"], "Succeeded");
    shows(&["get", "events", "--field-selector", "involvedObject.name=work"], "Started container");
    serves();
    for file in ["init", "later/work"] {
        assert_eq!(fs::read_to_string(out.join(file)).unwrap().matches('x').count(), 1, "{file}");
    }

    drop(device);
    server.kill();
    let _device = boot(&[]);
    answers(at, "host: plain.test", "200");
    is_isolated();
    assert!(!(saved("last-known") + &saved("last-known.copy")).contains("secret/default/"));
    assert!(!data.join("secrets.key").exists());
}

/// A server that admits only its client on another device, and a Pod that prints its projected token.
const NEIGHBORS: &str = r#"
apiVersion: v1
kind: List
items:
- apiVersion: networking.k8s.io/v1
  kind: NetworkPolicy
  metadata: {name: server}
  spec: {podSelector: {matchLabels: {app: server}}, ingress: [{from: [{podSelector: {matchLabels: {app: client}}}]}]}
- {apiVersion: v1, kind: Service, metadata: {name: server}, spec: {selector: {app: server}, ports: [{port: 7000}]}}
- apiVersion: v1
  kind: Pod
  metadata: {name: server, labels: {app: server}}
  spec: {nodeName: a, containers: [{name: c, image: "tool:1.0", command: [tool, echo, "7000"]}]}
- apiVersion: v1
  kind: Pod
  metadata: {name: client, labels: {app: client}}
  spec: {nodeName: b, containers: [{name: c, image: "tool:1.0", command: [tool, call, "server:7000", admitted]}]}
- apiVersion: v1
  kind: Pod
  metadata: {name: token}
  spec:
    nodeName: a
    volumes: [{name: v, projected: {sources: [{serviceAccountToken: {path: token, audience: broker}}]}}]
    containers: [{name: c, image: "tool:1.0", command: [tool, follow, /v/token], volumeMounts: [{name: v, mountPath: /v}]}]
"#;

#[test]
fn selectors_of_policies_and_pods_with_tokens_survive_an_offline_reboot_of_a_site() {
    let dir = tempfile::tempdir().unwrap();
    let (mut server, manifest) = (Member::first(dir.path()), dir.path().join("manifest.yaml"));
    let apply = |text: &str| {
        fs::write(&manifest, text).unwrap();
        server.dhow(&["apply", "-f", manifest.to_str().unwrap()]);
    };
    apply("{apiVersion: dhow.dev/v1alpha1, kind: Site, metadata: {name: shop}, spec: {}}");
    server.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    let (url, token) = (server.url.clone(), server.dhow(&["token", "create", "--agent", "--site", "shop"]));
    let boot = |name: &str| {
        let data = dir.path().join(name);
        logs(&data, "").iter().for_each(|log| fs::remove_file(log).unwrap());
        launcher().agent(&data, &url).args(["--name", name, "--token", token.trim()]).args(ON_FULL_DISKS)
    };
    let says = |node: &str, pod: &str, text: &str| {
        eventually(|| {
            let said: String = logs(&dir.path().join(node), pod).iter().flat_map(fs::read_to_string).collect();
            if said.contains(text) { Ok(()) } else { Err(format!("{pod}: {said}")) }
        });
    };
    let devices = ["a", "b"].map(|name| boot(name).start().unwrap());
    apply(NEIGHBORS);
    says("b", "_client_", "admitted");
    says("a", "_token_", " F eyJ");
    for mut device in devices {
        device.terminate().unwrap();
    }
    server.kill();

    let _a = boot("a").spawn().unwrap();
    says("a", "_token_", " F \n");
    says("a", "_server_", "listening");
    let _b = boot("b").spawn().unwrap();
    says("b", "_client_", "admitted");
}
