//! Tests that a node protects itself and its Pods: from full disks, from its own stop, and from running out of addresses.

use std::fs;
use std::path::Path;

use dhow_testing::{Capability, Dhow, Node, ON_FULL_DISKS, skip_unsupported};

use crate::harness::{DHOW, eventually, has_programs, launcher};
use crate::members::{Member, can_mount};

/// Mounts a small file system on `$0`, and runs its arguments.
const ON_SMALL_DISK: &str = r#"mount -t tmpfs -o size=100m none "$0" && exec "$@""#;

fn start_agent(dhow: &Dhow<'_>, server: &Member, data: &Path, flags: &[&str]) -> Node {
    fs::create_dir_all(data).unwrap();
    let agent = dhow.agent(data, &server.url).flag("--name", "device").args(flags);
    agent.env("DHOW_TOKEN", server.dhow(&["token", "create", "--agent"]).trim()).start().unwrap()
}

fn plain_agent(server: &Member, data: &Path, name: &str) -> Node {
    server.agent(data, name).start().unwrap()
}

fn apply(server: &Member, text: &str) {
    let file = server.data.with_extension("yaml");
    fs::write(&file, text).unwrap();
    server.dhow(&["apply", "-f", file.to_str().unwrap()]);
}

/// A Pod that runs a shell script, with one volume at `/v`.
fn shell_pod(name: &str, script: &str, volume: &str, more: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{volumes: [{{name: v, {volume}}}], {more}
          containers: [{{name: c, image: dhow.dev/toolbox, command: [sh, -c, '{script}'],
                        volumeMounts: [{{name: v, mountPath: /v}}]}}]}}}}"
    )
}

fn claim(name: &str, class: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: {name}}},
          spec: {{storageClassName: {class}, accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Mi}}}}}}}}"
    )
}

/// Waits until the output of a command contains `want`, and returns it.
#[track_caller]
fn shows(server: &Member, args: &[&str], want: &str) -> String {
    eventually(|| server.try_dhow(args).and_then(|text| if text.contains(want) { Ok(text) } else { Err(text) }))
}

#[track_caller]
fn status_shows(server: &Member, pod: &str, want: &str) -> String {
    shows(server, &["get", "pod", pod, "-o", "jsonpath={.status}"], want)
}

#[test]
fn eviction_frees_the_disk_and_spares_the_other_pods() {
    if !has_programs(&["unshare", "mount"]) {
        return;
    }
    if !can_mount() {
        return skip_unsupported(Capability::Namespaces);
    }
    let dir = tempfile::tempdir().unwrap();
    let (server, data) = (Member::first(dir.path()), dir.path().join("device"));
    let dhow = Dhow::new(DHOW).wrapped(["unshare", "-Urm", "sh", "-c", ON_SMALL_DISK, data.to_str().unwrap()]);
    let agent = start_agent(&dhow, &server, &data, &["--eviction-hard", "nodefs.available<10%"]);
    apply(&server, &shell_pod("neighbor", "echo x > /v/small; sleep 1000", "emptyDir: {}", ""));
    status_shows(&server, "neighbor", "\"phase\":\"Running\"");
    apply(&server, &shell_pod("filler", "cat /dev/zero > /v/big; sleep 1000", "emptyDir: {}", ""));
    let status = status_shows(&server, "filler", "Evicted");
    assert!(status.contains(r#"EmptyDir volume \"v\" was using"#), "{status}");
    let probe = format!("/proc/{}/root{}/probe", agent.id(), data.display());
    eventually(|| fs::write(&probe, vec![1; 30 << 20]).map_err(|error| error.to_string()));
    assert_eq!(server.dhow(&["exec", "neighbor", "--", "cat", "/v/small"]), "x\n");
}

#[test]
fn the_first_status_of_an_agent_reports_its_pressure() {
    let dir = tempfile::tempdir().unwrap();
    let server = Member::first(dir.path());
    let always_short = ["--eviction-hard", "nodefs.available<100%,memory.available<100%"];
    let _agent = start_agent(&Dhow::new(DHOW), &server, &dir.path().join("device"), &always_short);
    let conditions = "jsonpath={range .items[0].status.conditions[*]}{.type}={.status} {end}";
    let first = shows(&server, &["get", "nodes", "-o", conditions], "DiskPressure=");
    assert!(first.contains("DiskPressure=True") && first.contains("MemoryPressure=True"), "{first}");
}

#[test]
fn an_offline_device_restarts_an_evicted_pod_and_keeps_the_image_of_a_waiting_one() {
    if !has_programs(&["unshare", "mount"]) {
        return;
    }
    if !can_mount() {
        return skip_unsupported(Capability::Namespaces);
    }
    let dir = tempfile::tempdir().unwrap();
    let (mut server, data, out) = (Member::first(dir.path()), dir.path().join("device"), dir.path().join("out"));
    let [config, gate, starts] = [dir.path().join("registries.yaml"), out.join("gate"), out.join("starts")];
    [&data, &gate].into_iter().for_each(|dir| fs::create_dir_all(dir).unwrap());
    fs::write(&config, "garbageCollection: {minAgeSeconds: 0}").unwrap();
    apply(&server, "{apiVersion: dhow.dev/v1alpha1, kind: Site, metadata: {name: shop}, spec: {}}");
    server.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    let dhow = Dhow::new(DHOW).wrapped(["unshare", "-Urm", "sh", "-c", ON_SMALL_DISK, data.to_str().unwrap()]);
    let agent = dhow.agent(&data, &server.url).args(["--name", "device", "--eviction-hard", "nodefs.available<10%"]);
    let agent = agent.flag("--allow-host-path", &out).flag("--registry-config", &config);
    let token = server.dhow(&["token", "create", "--agent", "--site", "shop"]);
    let agent = agent.env("DHOW_TOKEN", token.trim()).start().unwrap();
    let host_path = |path: &Path| format!("hostPath: {{path: {}, type: Directory}}", path.display());

    // The second Pod names the image that the first has pulled, but cannot be set up.
    let tool = |pod: String| pod.replace("dhow.dev/toolbox, command: [sh, -c,", "'tool:1.0', command: [tool, exit,");
    apply(&server, &tool(shell_pod("puller", "0", "emptyDir: {}", "nodeName: device, restartPolicy: Never,")));
    status_shows(&server, "puller", "Succeeded");
    apply(&server, &tool(shell_pod("waiting", "0", &host_path(&out.join("later")), "nodeName: device,")));
    let script = "echo start $(ls /v) >> /out/starts; while [ -e /out/gate ]; do sleep 0.2; done; \
                  mkdir /out/gate; cat /dev/zero > /v/big; sleep 1000";
    let volumes = format!("emptyDir: {{}}}}, {{name: out, {}", host_path(&out));
    let filler = shell_pod("filler", script, &volumes, "nodeName: device,");
    apply(&server, &filler.replace("volumeMounts: [", "volumeMounts: [{name: out, mountPath: /out}, "));
    status_shows(&server, "filler", "\"phase\":\"Running\"");
    let inside = |name: &str| format!("/proc/{}/root{}/{name}", agent.id(), data.display());
    let stored = || ["images/sha256", "compiled"].map(|name| fs::read_dir(inside(name)).unwrap().count());
    let before = stored();

    server.kill();
    fs::remove_dir(&gate).unwrap();
    eventually(|| match fs::read_to_string(&starts).unwrap_or_default() {
        text if text == "start\nstart\n" => Ok(()),
        text => Err(text),
    });
    assert_eq!(stored(), before);
    server.restart();
    let status = status_shows(&server, "filler", "\"restartCount\":1");
    assert!(status.contains("Evicted") && status.contains("low on resource: ephemeral-storage"), "{status}");
}

#[test]
fn the_size_of_a_claim_is_enforced_if_its_class_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let server = Member::first(dir.path());
    let _agent = plain_agent(&server, &dir.path().join("device"), "device");
    let docs = include_str!("../../docs/reference/storage.md");
    apply(&server, docs.split("```yaml\n").nth(1).unwrap().split("```").next().unwrap());
    let script = "head -c 3000000 /dev/zero > /v/big; echo exit $?; wc -c < /v/big";
    for (class, is_enforced) in [("local-enforced", true), ("local", false)] {
        apply(&server, &claim(class, class));
        let volume = format!("persistentVolumeClaim: {{claimName: {class}}}");
        apply(&server, &shell_pod(class, script, &volume, "restartPolicy: Never,"));
        status_shows(&server, class, "Succeeded");
        let log = server.dhow(&["logs", class]);
        let size: u64 = log.lines().last().unwrap().trim().parse().unwrap();
        assert_eq!((!log.contains("exit 0"), size <= 1 << 20), (is_enforced, is_enforced), "{class}: {log}");
    }
}

#[test]
fn a_stopping_agent_runs_hooks_and_the_next_one_resumes_the_pod() {
    let dir = tempfile::tempdir().unwrap();
    let (server, data) = (Member::first(dir.path()), dir.path().join("device"));
    let mut agent = plain_agent(&server, &data, "device");
    let hook = "lifecycle: {preStop: {exec: {command: [sh, -c, 'sleep 1; echo saved > /v/hook']}}}, volumeMounts";
    apply(&server, &shell_pod("p", "cat /v/hook; sleep 1000", "emptyDir: {}", "").replace("volumeMounts", hook));
    // An HTTP container exits with code 0 when it is told to stop.
    server.dhow(&["push", "samples/hello-http/hello-http.wasm", "hello-http:1.0"]);
    apply(
        &server,
        "{apiVersion: v1, kind: Pod, metadata: {name: web},
          spec: {restartPolicy: OnFailure, containers: [{name: c, image: 'hello-http:1.0'}]}}",
    );
    for pod in ["p", "web"] {
        status_shows(&server, pod, "\"phase\":\"Running\"");
    }
    agent.terminate().unwrap();
    assert!(server.dhow(&["get", "pod", "p", "-o", "json"]).contains("AgentStopped"));
    let _next = plain_agent(&server, &data, "device");
    shows(&server, &["logs", "p"], "saved");
    status_shows(&server, "web", "\"restartCount\":1");
}

#[test]
fn a_container_that_completed_offline_does_not_run_again() {
    let dir = tempfile::tempdir().unwrap();
    let (mut server, data, shared) = (Member::first(dir.path()), dir.path().join("device"), dir.path().join("shared"));
    fs::create_dir(&shared).unwrap();
    let flags = [ON_FULL_DISKS[0], ON_FULL_DISKS[1], "--allow-host-path", shared.to_str().unwrap()];
    let agent = start_agent(&launcher(), &server, &data, &flags);
    let script = "while [ ! -e /v/go ]; do sleep 0.1; done; echo ran >> /v/runs";
    let volume = format!("hostPath: {{path: '{}'}}", shared.display());
    apply(&server, &shell_pod("p", script, &volume, "restartPolicy: OnFailure,"));
    status_shows(&server, "p", "\"phase\":\"Running\"");
    server.kill();
    fs::write(shared.join("go"), "").unwrap();
    eventually(|| {
        let files = fs::read_dir(data.join("logs")).unwrap().flat_map(|dir| fs::read_dir(dir.unwrap().path()).unwrap());
        let names: Vec<_> = files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect();
        if names.iter().any(|name| name.ends_with(".0.exit")) { Ok(()) } else { Err(names.join(" ")) }
    });
    drop(agent);
    server.restart();
    let _next = start_agent(&launcher(), &server, &data, &flags);
    status_shows(&server, "p", "Succeeded");
    assert_eq!(fs::read_to_string(shared.join("runs")).unwrap(), "ran\n");
}

#[test]
fn a_directory_without_a_volume_is_reported_and_kept() {
    let dir = tempfile::tempdir().unwrap();
    let (server, data) = (Member::first(dir.path()), dir.path().join("device"));
    fs::create_dir_all(data.join("volumes/pvc-lost")).unwrap();
    let _agent = plain_agent(&server, &data, "device");
    assert!(shows(&server, &["get", "events", "-A"], "OrphanedVolumes").contains("pvc-lost"));
    assert!(data.join("volumes/pvc-lost").exists());
}

#[test]
fn pods_in_an_extra_range_run_and_are_reachable_from_another_node() {
    let dir = tempfile::tempdir().unwrap();
    let ranges = ["--cluster-cidr", "172.24.0.0/16", "--service-cidr", "172.20.0.0/16", "--node-cidr-mask-size", "28"];
    let server = Member::launch(dir.path(), "a", &ranges);
    let _agents = ["n1", "n2"].map(|name| plain_agent(&server, &dir.path().join(name), name));
    server.dhow(&["push", "samples/hello-http/hello-http.wasm", "hello-http:1.0"]);
    apply(
        &server,
        "{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 30,
          selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}},
          spec: {nodeName: n1, containers: [{name: c, image: 'hello-http:1.0'}]}}}}",
    );
    server.dhow(&["rollout", "status", "deployment/web"]);
    let addresses = server.dhow(&["get", "pods", "-o", "jsonpath={.items[*].status.podIP}"]);
    let last = addresses.split_whitespace().map(|ip| ip.parse::<std::net::Ipv4Addr>().unwrap()).max().unwrap();
    assert!(last.octets()[..3] == [172, 24, 0] && last.octets()[3] > 64, "{addresses}");
    let script = format!("cat /etc/resolv.conf; wget -qO- http://{last}:8080/");
    apply(&server, &shell_pod("client", &script, "emptyDir: {}", "nodeName: n2, restartPolicy: OnFailure,"));
    let output = shows(&server, &["logs", "client"], "Hello from");
    assert!(output.contains("nameserver 172.20.0.10"), "the node has learned the ranges: {output}");
}
