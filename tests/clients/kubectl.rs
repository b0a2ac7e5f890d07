//! Runs everyday `kubectl` commands against the built binary and the samples.

mod accounts;
mod custom;
mod parity;
mod policies;
mod terminal;
mod toolbox;

use crate::harness::{self, Cluster, eventually, find_kubectl, http_get};
use dhow_testing::{Lines, Process, skip};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use std::net::SocketAddr;
use std::process::Command;

#[test]
fn kubectl_works_unchanged() {
    let Some((kubectl, minor)) = find_kubectl() else { return };
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    cluster.push_samples();
    let client = Kubectl { cluster: &cluster, program: kubectl };
    parity::templates_are_as_recorded(&client.program);
    applies_and_shows(&client);
    parity::output_is_the_same(&cluster, &client.program, minor);
    parity::apply_does_the_same(&cluster, &client.program);
    scales_and_rolls_out(&client);
    follows_logs_and_forwards_ports(&client);
    shows_what_is_used(&client);
    keeps_data(&client);
    accounts::authenticate_with_tokens(&client);
    creates_by_command(&client);
    refuses_bad_input(&client);
    policies::validate_and_mutate(&client);
    deletes(&client);
}

struct Kubectl<'a> {
    cluster: &'a Cluster,
    program: String,
}

impl Kubectl<'_> {
    #[track_caller]
    fn ok(&self, line: &str) -> String {
        self.cluster.ok(&self.program, &words(line))
    }

    #[track_caller]
    fn refused(&self, line: &str) -> String {
        self.cluster.refused(&self.program, &words(line))
    }

    fn spawn(&self, line: &str) -> Background {
        let mut command = Command::new(&self.program);
        command.env("KUBECONFIG", self.cluster.kubeconfig()).args(words(line));
        let (process, lines) = Process::with_lines("kubectl", &mut command).unwrap();
        Background { _process: process, lines }
    }
}

/// A `kubectl` that runs until it is dropped.
struct Background {
    _process: Process,
    lines: Lines,
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// A program that computes all the time, and is held back.
const BUSY: &str = "
apiVersion: v1
kind: Pod
metadata: {name: busy, labels: {kind: busy}}
spec:
  volumes:
  - name: own
    downwardAPI: {items: [{path: memory, resourceFieldRef: {containerName: c, resource: limits.memory}}]}
  containers:
  - {name: c, image: 'spin:1.0', resources: {limits: {cpu: 100m, memory: 16Mi}}, volumeMounts: [{name: own, mountPath: /own}]}
";

fn shows_what_is_used(client: &Kubectl<'_>) {
    let wasm = wat::parse_file("../tests/guests/hostile/spin.wat").unwrap();
    let file = client.cluster.file("spin.wasm", &wasm);
    client.cluster.dhow(&["push", &file, "spin:1.0"]);
    client.ok(&format!("apply -f {}", client.cluster.manifest("busy.yaml", BUSY)));
    let top = |line: &str| {
        eventually(|| {
            let output = client.cluster.run(&client.program, &words(line));
            let (out, err) = (harness::text(&output.stdout), harness::text(&output.stderr));
            let row = out.lines().nth(1).map(str::to_owned);
            row.filter(|_| output.status.success()).ok_or_else(|| format!("{out}{err}"))
        })
    };
    let node = top("top node").split_whitespace().next().unwrap().to_owned();
    let pod = top("top pod -l kind=busy");
    assert!(pod.starts_with("busy "), "{pod}");
    let container = top("top pod busy --containers");
    let cells = words(&container);
    assert_eq!(cells[..2], ["busy", "c"], "{container}");
    let milli: u64 = cells[2].trim_end_matches('m').parse().unwrap();
    assert!((1..=130).contains(&milli), "{container}");
    // Our own client shows the same.
    let nodes = client.cluster.dhow(&["top", "node"]);
    assert!(nodes.starts_with("NAME") && nodes.contains("CPU(%)") && nodes.contains(&node), "{nodes}");
    let ours = client.cluster.dhow(&["top", "pod", "busy", "--containers", "--no-headers"]);
    assert_eq!(words(&ours)[..2], ["busy", "c"], "{ours}");
    let summed = client.cluster.dhow(&["top", "pod", "-A", "-l", "kind=busy"]);
    assert!(summed.starts_with("NAMESPACE   NAME") && words(&summed)[4..6] == ["default", "busy"], "{summed}");
    let raw = |path: &str| client.ok(&format!("get --raw /api/v1/nodes/{node}/proxy/{path}"));
    let summary: serde_json::Value = serde_json::from_str(&raw("stats/summary")).unwrap();
    let pods = summary["pods"].as_array().unwrap();
    assert!(pods.iter().any(|pod| pod["podRef"]["name"] == "busy"), "{summary}");
    for (page, line) in [
        ("metrics", "kubelet_running_pods "),
        ("metrics/resource", "pod_memory_working_set_bytes{namespace=\"default\",pod=\"busy\"}"),
        ("metrics/cadvisor", "container_cpu_cfs_throttled_periods_total{container=\"c\",id=\"/kubepods/pod"),
    ] {
        let page = raw(page);
        assert!(page.contains(line), "{line} is not in {page}");
    }
    resizes(client);
    client.refused(&format!("get --raw /api/v1/nodes/{node}/proxy/no/such/path"));
    client.refused("get --raw /api/v1/nodes/nobody/proxy/metrics");
    let unknown = "apiVersion: example.com/v1\nkind: Widget\nmetadata: {name: s}\nspec: {}\n";
    let said = client.refused(&format!("apply -f {}", client.cluster.manifest("unknown", unknown)));
    assert!(said.contains("no matches for kind \"Widget\" in version \"example.com/v1\""), "{said}");
    let groups = client.ok("api-resources --api-group=metrics.k8s.io -o name");
    assert_eq!(words(&groups), ["nodes.metrics.k8s.io", "pods.metrics.k8s.io"]);
    client.ok("delete pod busy --now");
}

/// The pod `busy` gets other resources, and its container knows nothing of it. Older versions have no word for this.
fn resizes(client: &Kubectl<'_>) {
    let patch = |resources: &str| {
        let patch = format!(r#"{{"spec":{{"containers":[{{"name":"c","resources":{resources}}}]}}}}"#);
        client.cluster.run(&client.program, &["patch", "pod", "busy", "--subresource", "resize", "-p", &patch])
    };
    let same = r#"{"requests":{"cpu":"200m","memory":"32Mi"},"limits":{"cpu":"200m","memory":"32Mi"}}"#;
    let output = patch(same);
    let said = harness::text(&output.stderr);
    if said.contains("invalid subresource value") {
        return skip("this kubectl is too old to resize a Pod");
    }
    assert!(output.status.success(), "{said}");
    client.ok("wait --for=jsonpath={.status.containerStatuses[0].resources.limits.cpu}=200m pod/busy --timeout=60s");
    let get = |path: &str| client.ok(&format!("get pod busy -o jsonpath={{{path}}}"));
    let status = |path: &str| get(&format!(".status.{path}"));
    assert_eq!(status("containerStatuses[0].allocatedResources.memory"), "32Mi");
    assert_eq!(status("containerStatuses[0].restartCount"), "0");
    let shown = || client.ok("exec busy -- cat /own/memory");
    eventually(|| if shown() == "33554432" { Ok(()) } else { Err(shown()) });
    assert_eq!(status("observedGeneration"), get(".metadata.generation"));
    let refused = harness::text(&patch(r#"{"limits":{"cpu":"300m"}}"#).stderr);
    assert!(refused.contains("Pod QOS Class may not change as a result of resizing"), "{refused}");
    let refused = harness::text(&patch(&same.replace("200m", "5k").replace("32Mi", "33Mi")).stderr);
    assert!(refused.contains("node didn't have enough allocatable resources: cpu, requested: 5000000,"), "{refused}");
    assert_eq!(status("containerStatuses[0].resources.limits.cpu"), "200m");
    assert_eq!(shown(), "33554432", "what the node has not granted");
}

fn keeps_data(client: &Kubectl<'_>) {
    let manifest = client.cluster.sample("samples/visits/visits.yaml");
    client.ok(&format!("apply -f {manifest}"));
    client.ok("rollout status deployment/visits --timeout=60s");
    let port = client.cluster.node_port("visits");
    assert!(http_get(port, "/").contains("visit 1\n"));
    let pod = client.ok("get pods -l app=visits -o name");
    client.ok(&format!("delete {pod}"));
    client.ok("wait --for=condition=Available deployment/visits --timeout=60s");
    assert!(http_get(port, "/").contains("visit 2\n"), "another pod finds what the first one left");

    let shown = client.ok("get pv,pvc,sc");
    let line = |start: &str| {
        let found = shown.lines().find(|line| line.starts_with(start));
        found.unwrap_or_else(|| panic!("no {start} in {shown}")).split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let claim = line("persistentvolumeclaim/visits");
    assert!(claim.contains("Bound pvc-") && claim.contains("10Mi RWO local <unset>"), "{claim}");
    let volume = line("persistentvolume/pvc-");
    assert!(volume.contains("10Mi RWO Delete Bound default/visits local <unset>"), "{volume}");
    let class = line("storageclass.storage.k8s.io/local");
    assert!(class.contains("(default) dhow.dev/local Delete WaitForFirstConsumer true"), "{class}");
    client.ok(r#"patch pvc visits -p {"spec":{"resources":{"requests":{"storage":"20Mi"}}}}"#);
    client.ok("wait --for=jsonpath={.status.capacity.storage}=20Mi pvc/visits --timeout=60s");
    let described = client.ok("describe pvc visits");
    assert!(described.contains("Status:        Bound") && described.contains("ProvisioningSucceeded"), "{described}");
    assert!(described.contains("Used By:       visits-"), "{described}");
    let described = client.ok("describe pv");
    assert!(described.contains("kubernetes.io/hostname in [dhow-1]"), "{described}");
    client.ok("describe sc local");
    client.ok(&format!("delete -f {manifest}"));
    eventually(|| match client.ok("get pv -o name") {
        left if left.is_empty() => Ok(()),
        left => Err(left),
    });
}

fn applies_and_shows(client: &Kubectl<'_>) {
    let manifest = client.cluster.sample("samples/hello-http/hello-http.yaml");
    assert_eq!(
        client.ok(&format!("apply -f {manifest}")),
        "deployment.apps/hello-http created\nservice/hello-http created\n"
    );
    let rollout = client.ok("rollout status deployment/hello-http --timeout=60s");
    assert!(rollout.contains("successfully rolled out"), "{rollout}");
    assert_eq!(
        client.ok(&format!("apply -f {manifest}")),
        "deployment.apps/hello-http unchanged\nservice/hello-http unchanged\n"
    );
    assert_eq!(client.ok(&format!("diff -f {manifest}")), "");

    let pods = client.ok("get pods -o wide");
    assert!(pods.starts_with("NAME") && pods.contains("NOMINATED NODE") && pods.contains("1/1"), "{pods}");
    assert_eq!(pods.matches("Running").count(), 2, "{pods}");
    let deployment = client.ok("get deploy hello-http");
    assert!(deployment.contains("2/2     2            2"), "{deployment}");
    assert!(client.ok("get deploy hello-http -o yaml").contains("image: hello-http:1.0"));
    assert!(client.ok("get svc -o json").contains("\"clusterIP\""));
    assert_eq!(client.ok("get deploy hello-http -o jsonpath={.spec.template.spec.containers[0].name}"), "hello");
    assert_eq!(client.ok("get deploy hello-http -o jsonpath={.metadata.generation}"), "1");
    assert!(client.ok("get nodes").contains("Ready"));
    assert!(client.ok("get all").contains("replicaset.apps/hello-http-"));
    assert!(client.ok("get pods -l app=hello-http --field-selector status.phase=Running -o name").starts_with("pod/"));
    let pod = client.ok("get pods -l app=hello-http -o jsonpath={.items[0].metadata.name}");
    let described = client.ok(&format!("describe pod {pod}"));
    assert!(described.contains("Started container hello") && described.contains("Ready:          True"), "{described}");
    let described = client.ok("describe deployment hello-http");
    assert!(described.contains("ScalingReplicaSet"), "{described}");
    assert!(client.ok("describe service hello-http").contains("Endpoints:"));
    assert!(client.ok("describe node").contains("Non-terminated Pods:"));
    let explained = client.ok("explain pod.spec.containers");
    assert!(explained.contains("image\t<string>") || explained.contains("image"), "{explained}");
    assert!(explained.contains("List of containers belonging to the pod"), "{explained}");
    let resources = client.ok("api-resources");
    assert!(resources.contains("deployments") && resources.contains("deploy"), "{resources}");
    assert!(client.ok("api-versions").contains("apps/v1"));
    assert!(client.ok("version").contains("Server Version: v1."));
    assert!(client.ok("cluster-info").contains("is running at"));
    assert!(client.ok("get events").contains("Scheduled"));
}

fn scales_and_rolls_out(client: &Kubectl<'_>) {
    let watch = client.spawn("get pods -w");
    watch.lines.line_with("hello-http-");
    client.ok("scale deployment/hello-http --replicas=3");
    client.ok("rollout status deployment/hello-http --timeout=60s");
    watch.lines.line_with("Pending");
    watch.lines.line_with("Running");
    assert!(client.ok("get deploy hello-http").contains("3/3"));

    client.ok("set env deployment/hello-http COLOR=blue");
    client.ok("rollout status deployment/hello-http --timeout=60s");
    let history = client.ok("rollout history deployment/hello-http");
    assert!(history.contains("REVISION") && history.contains("\n1 ") && history.contains("\n2 "), "{history}");
    assert!(client.ok("get deploy hello-http -o yaml").contains("blue"));
    client.ok("rollout undo deployment/hello-http");
    client.ok("rollout status deployment/hello-http --timeout=60s");
    assert!(!client.ok("get deploy hello-http -o jsonpath={.spec.template.spec}").contains("blue"));
    assert!(client.ok("rollout history deployment/hello-http").contains("\n3 "));
    client.ok("rollout restart deployment/hello-http");
    client.ok("rollout status deployment/hello-http --timeout=60s");
    client.ok("label deployment hello-http fleet=dhow");
    client.ok("annotate deployment hello-http note=x");
    client.ok("patch deployment hello-http --type=json -p [{\"op\":\"remove\",\"path\":\"/metadata/labels/fleet\"}]");
    client.ok("scale deployment/hello-http --replicas=1");
    client.ok("rollout status deployment/hello-http --timeout=60s");
}

/// By WebSocket and, as older versions have it, by SPDY.
#[test]
fn kubectl_runs_commands_in_containers() {
    let Some((kubectl, _)) = find_kubectl() else { return };
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let client = Kubectl { cluster: &cluster, program: kubectl };
    client.cluster.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    // What begins with a brace is JSON to older versions.
    let pod = "---\n{apiVersion: v1, kind: Pod, metadata: {name: tool}, spec: {volumes: [{name: data, emptyDir: {}}], \
        containers: [{name: c, image: 'tool:1.0', args: [sleep], volumeMounts: [{name: data, mountPath: /data}]}]}}";
    client.ok(&format!("apply -f {}", client.cluster.manifest("tool.yaml", pod)));
    client.ok("wait --for=condition=Ready pod/tool --timeout=60s");
    for sockets in [true, false] {
        let exec = |line: &str, input: &str| toolbox::run(&client, sockets, &words(line), input);
        assert_eq!(exec("exec tool -- tool write /data/x words", "").1, "written\n");
        assert_eq!(exec("exec tool -- tool read /data/x", ""), (Some(0), "words\n".to_owned(), String::new()));
        let (code, out, errors) = exec("exec -i tool -- tool shout", "one\ntwo\n");
        assert_eq!((code, out.as_str(), errors.as_str()), (Some(0), "ONE\nTWO\n", "done\n"));
        let (code, _, errors) = exec("exec tool -- tool exit 1", "");
        assert_eq!((code, errors.contains("exit code 1")), (Some(1), true), "{errors}");
    }
    assert!(client.refused("exec nobody -- ls").contains("not found"));
    has_the_environment_of_its_image(&client);
    toolbox::is_in_a_sample(&client);
}

/// An image of files, as `docker build` makes it, whose configuration has variables.
fn has_the_environment_of_its_image(client: &Kubectl<'_>) {
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_path_with_name("../tests/guests/tool.wasm", "app.wasm").unwrap();
    let blob = |kind: &str, bytes: &[u8]| {
        let digest =
            Sha256::digest(bytes).iter().fold("sha256:".to_owned(), |text, byte| text + &format!("{byte:02x}"));
        let file = client.cluster.file("blob", bytes);
        client.ok(&format!("create --raw /v2/own/blobs/uploads/?digest={digest} -f {file}"));
        json!({"mediaType": format!("application/vnd.oci.image.{kind}"), "digest": digest, "size": bytes.len()})
    };
    let config = json!({"config": {"Entrypoint": ["/app.wasm"], "Env": ["MODE=fast"]}});
    let manifest = json!({"schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": blob("config.v1+json", config.to_string().as_bytes()),
        "layers": [blob("layer.v1.tar", &archive.into_inner().unwrap())]});
    let manifest = client.cluster.file("manifest.json", manifest.to_string().as_bytes());
    client.ok(&format!("replace --raw /v2/own/manifests/1.0 -f {manifest}"));
    client.ok("run own --image=own:1.0 -- sleep");
    client.ok("wait --for=condition=Ready pod/own --timeout=60s");
    let (_, environment, _) = toolbox::run(client, true, &["exec", "own", "--", "tool", "env"], "");
    assert!(environment.contains("env MODE=fast\n"), "{environment}");
}

fn follows_logs_and_forwards_ports(client: &Kubectl<'_>) {
    let manifest = client.cluster.sample("samples/echo-tcp/echo-tcp.yaml");
    client.ok(&format!("apply -f {manifest}"));
    client.ok("rollout status deployment/echo-tcp --timeout=60s");
    assert!(client.ok("logs deployment/echo-tcp").contains("echoing on"));
    let follow = client.spawn("logs -f deployment/echo-tcp");
    follow.lines.line_with("echoing on");

    let forward = client.spawn("port-forward deployment/echo-tcp :7000");
    let port = forwarded_port(&forward.lines.line_with("Forwarding from 127.0.0.1:"));
    let echoed = eventually(|| {
        harness::exchange(port, b"across").and_then(|got| if got == "across" { Ok(got) } else { Err(got) })
    });
    assert_eq!(echoed, "across");
    follow.lines.line_with(": 6 bytes");
    // Nothing tells when it has joined: what the program says from then on is shown.
    let attached = client.spawn("attach deployment/echo-tcp");
    eventually(|| {
        harness::exchange(port, b"joined")?;
        attached.lines.try_iter().find(|line| line.contains(": 6 bytes")).ok_or_else(|| "nothing yet".to_owned())
    });

    let forward = client.spawn("port-forward service/hello-http :80");
    let port = forwarded_port(&forward.lines.line_with("Forwarding from 127.0.0.1:"));
    assert!(http_get(port, "/forwarded").contains("you asked for /forwarded"));
}

fn forwarded_port(line: &str) -> SocketAddr {
    let at = line.split_once("Forwarding from ").unwrap().1;
    at.split(' ').next().unwrap().parse().unwrap()
}

fn creates_by_command(client: &Kubectl<'_>) {
    client.ok("create namespace harbour");
    client.ok("create configmap cargo -n harbour --from-literal=spice=pepper");
    client.ok("create secret generic chart -n harbour --from-literal=reef=north");
    client.ok("create deployment crew -n harbour --image=hello-http:1.0 --replicas=2");
    client.ok("rollout status deployment/crew -n harbour --timeout=60s");
    client.ok("expose deployment crew -n harbour --port=80 --target-port=8080");
    assert_eq!(client.ok("get cm cargo -n harbour -o jsonpath={.data.spice}"), "pepper");
    assert_eq!(client.ok("get secret chart -n harbour -o jsonpath={.data.reef}"), "bm9ydGg=");
    client.ok("wait --for=condition=Available deployment/crew -n harbour --timeout=60s");
    client.ok("run mate -n harbour --image=hello-http:1.0 --restart=Never");
    client.ok("wait --for=condition=Ready pod/mate -n harbour --timeout=60s");
    client.ok("delete namespace harbour --timeout=60s");
    assert!(client.refused("get namespace harbour").contains("(NotFound)"));
}

fn refuses_bad_input(client: &Kubectl<'_>) {
    let deployment = |spec: &str| {
        let text = format!("apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: bad}}\nspec: {spec}\n");
        client.refused(&format!("apply -f {}", client.cluster.manifest("bad.yaml", &text)))
    };
    let said = deployment("{replicas: many}");
    assert!(said.contains("spec.replicas"), "{said}");
    let said = deployment("{selector: {matchLabels: {a: b}}, bogus: 1}");
    assert!(said.contains("unknown field \"spec.bogus\""), "{said}");
    let said = deployment(
        "{selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: c}}, spec: {containers: [{name: c}]}}}",
    );
    assert!(
        said.contains("spec.template.metadata.labels") && said.contains("spec.template.spec.containers[0].image"),
        "{said}"
    );
    assert!(client.refused("get pod nobody").contains("pods \"nobody\" not found"));
    assert!(client.refused("get pods --as=bob").contains("User \"bob\" cannot list resource \"pods\""));
    assert!(client.refused("create namespace default").contains("AlreadyExists"));
    let said = client.refused("delete namespace default");
    assert!(said.contains("namespaces \"default\" is forbidden: this namespace may not be deleted"), "{said}");
    assert!(client.refused("get unicorns").contains("the server doesn't have a resource type"));
}

fn deletes(client: &Kubectl<'_>) {
    client.ok("delete deployment hello-http echo-tcp --timeout=60s");
    client.ok("delete service hello-http echo-tcp kubernetes");
    eventually(|| match client.ok("get service kubernetes --ignore-not-found -o name") {
        name if name.trim_end() == "service/kubernetes" => Ok(()),
        other => Err(other),
    });
    eventually(|| {
        let pods = client.ok("get pods -o name");
        if pods.is_empty() { Ok(()) } else { Err(pods) }
    });
}
