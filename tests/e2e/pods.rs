//! Tests a container's environment and life cycle, with real guests.

use crate::harness::{Cluster, DHOW, TIMEOUT, eventually, http_get, text};
use serde_json::Value;
use std::net::UdpSocket;
use std::time::{Duration, Instant};

/// Pods whose containers come to their end, with what the container's status must say of it.
const ENDING: &str = "
apiVersion: v1
kind: ConfigMap
metadata: {name: conf}
data: {app.conf: words of the map}
---
apiVersion: v1
kind: Pod
metadata: {name: last-word}
spec:
  restartPolicy: Never
  containers: [{name: c, image: 'tool:1.0', args: [leave, /dev/termination-log, it was nice]}]
---
apiVersion: v1
kind: Pod
metadata: {name: unsaved}
spec:
  restartPolicy: Never
  containers: [{name: c, image: 'tool:1.0', args: [write, /opt/result, text]}]
---
apiVersion: v1
kind: Pod
metadata: {name: unsaved-store}
spec:
  restartPolicy: Never
  containers: [{name: c, image: 'stores:1.0', args: [set, cart, key, value]}]
---
apiVersion: v1
kind: Pod
metadata: {name: last-lines}
spec:
  restartPolicy: Never
  containers: [{name: c, image: 'tool:1.0', args: [panic], terminationMessagePolicy: FallbackToLogsOnError}]
---
apiVersion: v1
kind: Pod
metadata: {name: one-file}
spec:
  restartPolicy: Never
  volumes: [{name: conf, configMap: {name: conf}}]
  containers:
  - name: c
    image: tool:1.0
    args: [leave, /dev/termination-log, $(WORD)]
    env: [{name: WORD, value: from the environment}]
  - name: file
    image: tool:1.0
    args: [read, /etc/app/x.conf]
    volumeMounts: [{name: conf, mountPath: /etc/app/x.conf, subPath: app.conf}]
---
apiVersion: v1
kind: Pod
metadata: {name: no-file}
spec:
  volumes: [{name: conf, configMap: {name: conf}}]
  containers:
  - name: c
    image: tool:1.0
    args: [sleep]
    volumeMounts: [{name: conf, mountPath: /etc/app/x.conf, subPath: nope.conf}]
---
apiVersion: v1
kind: Pod
metadata: {name: env-file}
spec:
  restartPolicy: Never
  volumes: [{name: made, emptyDir: {}}]
  initContainers:
  - name: i
    image: tool:1.0
    args: [write, /made/words.env, 'WORD=''from a file''']
    volumeMounts: [{name: made, mountPath: /made}]
  containers:
  - name: c
    image: tool:1.0
    args: [leave, /dev/termination-log, $(WORD)$(NONE)]
    env:
    - {name: WORD, valueFrom: {fileKeyRef: {volumeName: made, path: words.env, key: WORD}}}
    - {name: NONE, valueFrom: {fileKeyRef: {volumeName: made, path: none.env, key: WORD, optional: true}}}
---
apiVersion: v1
kind: Pod
metadata: {name: no-env-file}
spec:
  volumes: [{name: made, emptyDir: {}}]
  containers:
  - name: c
    image: tool:1.0
    args: [sleep]
    env: [{name: WORD, valueFrom: {fileKeyRef: {volumeName: made, path: words.env, key: WORD}}}]
---
apiVersion: v1
kind: Pod
metadata: {name: names}
spec:
  restartPolicy: Never
  hostAliases: [{ip: 192.0.2.9, hostnames: [db]}]
  containers:
  - {name: c, image: 'tool:1.0', args: [resolve, db]}
  - {name: file, image: 'tool:1.0', args: [read, /etc/hosts]}
";

/// Pods whose hooks leave traces, and one that asks for what no pod gets.
const HOOKED: &str = "
apiVersion: v1
kind: Pod
metadata: {name: hooked}
spec:
  hostPID: true
  volumes: [{name: data, emptyDir: {}}]
  containers:
  - name: c
    image: tool:1.0
    args: [sleep]
    volumeMounts: [{name: data, mountPath: /data}]
    lifecycle:
      postStart: {exec: {command: [tool, write, /data/started, 'yes']}}
      preStop: {exec: {command: [tool, exit, '1']}}
---
apiVersion: v1
kind: Pod
metadata: {name: unhooked}
spec:
  containers: [{name: c, image: 'tool:1.0', args: [sleep], lifecycle: {postStart: {exec: {command: [tool, exit, '1']}}}}]
";

/// A container whose environment comes from a ConfigMap, and that is ready when a file is there.
const KEPT: &str = "
apiVersion: v1
kind: ConfigMap
metadata: {name: words}
data: {WORD: of the map}
---
apiVersion: v1
kind: Pod
metadata: {name: kept}
spec:
  volumes: [{name: data, emptyDir: {}}]
  containers:
  - name: c
    image: tool:1.0
    args: [sleep]
    envFrom: [{configMapRef: {name: words}}]
    volumeMounts: [{name: data, mountPath: /data}]
    readinessProbe: {exec: {command: [test, -e, /data/ready]}, periodSeconds: 1}
";

/// Who keeps what the hooks say, as lines of its log.
const LEDGER: &str = "
apiVersion: v1
kind: Pod
metadata: {name: ledger, labels: {app: ledger}}
spec: {containers: [{name: c, image: 'http:1.0'}]}
---
apiVersion: v1
kind: Service
metadata: {name: ledger}
spec: {type: NodePort, selector: {app: ledger}, ports: [{port: 80, targetPort: 8080}]}
";

/// Hooks that succeed: a pod's name, its program, and what it does at both ends of its life.
const HOOKS: [(&str, &str, &str); 3] = [
    ("asked", "image: 'http:1.0'", "httpGet: {port: 8080, path: '/fetch?ledger/log?WORD'}"),
    ("told", "image: 'tool:1.0', args: [sleep]", "exec: {command: [wget, -qO-, 'http://ledger/log?WORD']}"),
    ("slept", "image: 'tool:1.0', args: [sleep]", "sleep: {seconds: 1}"),
];

const ECHO: &str = "
apiVersion: v1
kind: Pod
metadata: {name: echo, labels: {app: echo}}
spec: {containers: [{name: c, image: 'tool:1.0', args: [udp-echo, '7000']}]}
---
apiVersion: v1
kind: Service
metadata: {name: echo}
spec: {type: NodePort, selector: {app: echo}, ports: [{port: 7000, protocol: UDP}]}
";

/// Pods whose spec decides how long their containers run.
const LIVES: &str = "
apiVersion: v1
kind: Pod
metadata: {name: served}
spec:
  restartPolicy: Never
  initContainers:
  - name: s
    image: tool:1.0
    args: [echo, '7000']
    restartPolicy: Always
    startupProbe: {tcpSocket: {port: 7000}, periodSeconds: 1}
  containers: [{name: c, image: 'tool:1.0', args: [call, '127.0.0.1:7000', hello]}]
---
apiVersion: v1
kind: Pod
metadata: {name: unready}
spec:
  initContainers:
  - name: s
    image: tool:1.0
    args: [sleep]
    restartPolicy: Always
    readinessProbe: {exec: {command: [tool, exit, '1']}, periodSeconds: 1}
  containers: [{name: c, image: 'tool:1.0', args: [sleep]}]
---
apiVersion: v1
kind: Pod
metadata: {name: late}
spec: {activeDeadlineSeconds: 1, containers: [{name: c, image: 'tool:1.0', args: [sleep]}]}
---
apiVersion: v1
kind: Pod
metadata: {name: dead}
spec:
  containers:
  - name: c
    image: tool:1.0
    args: [sleep]
    livenessProbe: {exec: {command: [tool, exit, '1']}, periodSeconds: 1, failureThreshold: 1}
---
apiVersion: v1
kind: Pod
metadata: {name: well}
spec:
  containers:
  - name: c
    image: http:1.0
    readinessProbe: {grpc: {port: 8080}, periodSeconds: 1}
    livenessProbe: {grpc: {port: 8080, service: up}, periodSeconds: 1, timeoutSeconds: 60, failureThreshold: 1}
---
apiVersion: v1
kind: Pod
metadata: {name: unwell}
spec:
  containers:
  - name: c
    image: http:1.0
    readinessProbe: {grpc: {port: 8080, service: down}, periodSeconds: 1}
    livenessProbe: {grpc: {port: 8080, service: nobody}, periodSeconds: 1, failureThreshold: 1000}
---
apiVersion: v1
kind: Pod
metadata: {name: failing}
spec:
  containers:
  - name: c
    image: http:1.0
    readinessProbe: {httpGet: {path: /, port: 8080}, periodSeconds: 1}
    livenessProbe: {httpGet: {path: /panic, port: 8080}, periodSeconds: 1, failureThreshold: 1}
---
apiVersion: v1
kind: Pod
metadata: {name: never-started}
spec:
  containers:
  - name: c
    image: tool:1.0
    args: [sleep]
    startupProbe: {exec: {command: [tool, exit, '1']}, periodSeconds: 1, failureThreshold: 1}
";

/// What the status of each comes to say: the pod, where in its status, and a part of what stands there.
const TOLD: [(&str, &str, &str); 11] = [
    ("served", "/phase", "Succeeded"),
    ("served", "/containerStatuses/0/state/terminated/exitCode", "0"),
    ("served", "/initContainerStatuses/0/state/terminated/exitCode", "143"),
    ("unready", "/containerStatuses/0/ready", "true"),
    ("unready", "/conditions", "containers with unready status: [s]"),
    ("late", "/phase", "Failed"),
    ("late", "/reason", "DeadlineExceeded"),
    ("dead", "/containerStatuses/0/lastState/terminated/exitCode", "143"),
    ("well", "/containerStatuses/0/ready", "true"),
    ("failing", "/containerStatuses/0/lastState/terminated/reason", "Completed"),
    ("never-started", "/containerStatuses/0/lastState/terminated/exitCode", "143"),
];

/// What the events say of the pod that is not well.
const UNWELL: [&str; 2] = [
    "Readiness probe failed: service unhealthy (responded with status 2)",
    "Liveness probe failed: error: health rpc failed: grpc-status 5",
];

#[test]
fn sidecars_deadlines_and_probes_decide_how_long_containers_run() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    cluster.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    cluster.dhow(&["push", "tests/guests/http.wasm", "http:1.0"]);
    cluster.dhow(&["apply", "-f", &cluster.manifest("lives.yaml", LIVES)]);
    for (pod, field, part) in TOLD {
        eventually(|| {
            let status = status(&cluster, pod);
            let told = status.pointer(field).is_some_and(|value| value.to_string().contains(part));
            if told { Ok(()) } else { Err(format!("{pod}: {status}")) }
        });
    }
    eventually(|| {
        let events = cluster.dhow(&["get", "events"]);
        UNWELL.iter().all(|why| events.contains(why)).then_some(()).ok_or(events)
    });
    assert_eq!(status(&cluster, "well")["containerStatuses"][0]["restartCount"], 0);
    // Its sidecar listened before it began, and ended after it.
    assert_eq!(cluster.dhow(&["logs", "served", "-c", "c"]), "hello\n");
    let served = status(&cluster, "served");
    let ended = |list: &str| served[list][0]["state"]["terminated"]["finishedAt"].as_str().unwrap().to_owned();
    assert!(ended("initContainerStatuses") >= ended("containerStatuses"), "{served}");
}

#[test]
fn a_container_finds_its_files_and_is_heard_after_its_end() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    cluster.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    cluster.dhow(&["push", "tests/guests/stores.wasm", "stores:1.0"]);
    cluster.dhow(&["apply", "-f", &cluster.manifest("ending.yaml", ENDING)]);
    let ended = |pod: &str| {
        eventually(|| {
            let state = state(&cluster, pod);
            state.pointer("/terminated/message").and_then(Value::as_str).map(str::to_owned).ok_or(state.to_string())
        })
    };
    assert_eq!(ended("last-word"), "it was nice");
    eventually(|| {
        let status = status(&cluster, "unsaved").to_string();
        status.contains("has written files in `/opt`").then_some(()).ok_or(status)
    });
    eventually(|| {
        let status = status(&cluster, "unsaved-store").to_string();
        status.contains("the key-value bucket `cart`, and mounts no volume named `default`").then_some(()).ok_or(status)
    });
    let lines = ended("last-lines");
    assert!(lines.contains("as I was told") && lines.contains("wasm trap"), "{lines}");
    assert_eq!(ended("one-file"), "from the environment");
    assert_eq!(ended("env-file"), "from a file$(NONE)");
    let log = |pod: &str, container: &str| {
        eventually(|| match cluster.dhow(&["logs", pod, "-c", container]) {
            log if log.is_empty() => Err(format!("{pod} has said nothing")),
            log => Ok(log),
        })
    };
    assert_eq!(log("one-file", "file"), "words of the map\n");
    assert_eq!(log("names", "c"), "192.0.2.9\n");
    assert!(log("names", "file").contains("192.0.2.9\tdb\n"));
    for (pod, why) in [
        ("no-file", "`nope.conf` does not exist"),
        ("no-env-file", "couldn't find env file \"words.env\" in volume \"made\""),
    ] {
        let waiting = eventually(|| {
            let state = state(&cluster, pod);
            let waiting = state.get("waiting").filter(|waiting| waiting["reason"] == "CreateContainerConfigError");
            waiting.cloned().ok_or(state.to_string())
        });
        let message = waiting["message"].as_str().unwrap();
        assert!(message.contains(why) && !message.contains("/pods/"), "{message}");
    }
}

#[test]
fn hooks_run_and_datagrams_come_in() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    cluster.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    cluster.dhow(&["apply", "-f", &cluster.manifest("hooked.yaml", HOOKED)]);
    cluster.dhow(&["apply", "-f", &cluster.manifest("echo.yaml", ECHO)]);
    let event = |reason: &str| {
        eventually(|| {
            let events = cluster.dhow(&["get", "events"]);
            events.lines().find(|line| line.contains(reason)).map(str::to_owned).ok_or(events)
        })
    };
    event("HostPIDIgnored");
    assert!(event("FailedPostStartHook").contains("unhooked"));
    eventually(|| {
        let state = state(&cluster, "hooked");
        state.get("running").is_some().then_some(()).ok_or(state.to_string())
    });
    let port = cluster.node_port("echo");
    let clients: Vec<_> = ["one", "two", "three"].map(|word| (UdpSocket::bind("127.0.0.1:0").unwrap(), word)).into();
    for (client, word) in &clients {
        client.connect(port).unwrap();
        // A datagram may get lost, and is until the pod has its socket.
        client.set_read_timeout(Some(TIMEOUT / 600)).unwrap();
        eventually(|| {
            let mut answer = [0; 16];
            let exchange = client.send(word.as_bytes()).and_then(|_| client.recv(&mut answer));
            match exchange {
                Ok(len) if &answer[..len] == word.as_bytes() => Ok(()),
                other => Err(format!("{word}: {other:?}")),
            }
        });
    }
    cluster.dhow(&["delete", "pod", "hooked"]);
    assert!(event("FailedPreStopHook").contains("hooked"));
    hooks_succeed(&cluster);
}

fn hooks_succeed(cluster: &Cluster) {
    cluster.dhow(&["push", "tests/guests/http.wasm", "http:1.0"]);
    cluster.dhow(&["apply", "-f", &cluster.manifest("ledger.yaml", LEDGER)]);
    http_get(cluster.node_port("ledger"), "/");
    for (name, program, hook) in HOOKS {
        let hook = |end: &str| hook.replace("WORD", &format!("{name}-{end}"));
        let lifecycle = format!("{{postStart: {{{}}}, preStop: {{{}}}}}", hook("starts"), hook("stops"));
        let pod = format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\n\
             spec: {{containers: [{{name: c, {program}, lifecycle: {lifecycle}}}]}}\n"
        );
        cluster.dhow(&["apply", "-f", &cluster.manifest("hook.yaml", &pod)]);
        eventually(|| {
            let state = state(cluster, name);
            state.get("running").is_some().then_some(()).ok_or(state.to_string())
        });
        let began = Instant::now();
        cluster.dhow(&["delete", "pod", name]);
        assert!(name != "slept" || began.elapsed() >= Duration::from_secs(1));
    }
    let log = cluster.dhow(&["logs", "ledger"]);
    let heard: Vec<_> = log.lines().filter_map(|line| line.strip_prefix("to stdout: ")).collect();
    assert_eq!(heard, ["asked-starts", "asked-stops", "told-starts", "told-stops"]);
    let events = cluster.dhow(&["get", "events"]);
    let failed = events.lines().filter(|line| line.contains("Hook"));
    assert_eq!(failed.filter(|line| HOOKS.iter().any(|(name, ..)| line.contains(name))).count(), 0, "{events}");
}

#[test]
fn commands_have_what_their_container_was_started_with() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    cluster.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    cluster.dhow(&["apply", "-f", &cluster.manifest("kept.yaml", KEPT)]);
    eventually(|| {
        let state = state(&cluster, "kept");
        state.get("running").is_some().then_some(()).ok_or(state.to_string())
    });
    cluster.dhow(&["delete", "configmap", "words"]);
    cluster.dhow(&["exec", "kept", "--", "tool", "write", "/opt/state", "text"]);
    for program in ["tool.wasm", "http.wasm"] {
        cluster.dhow(&["cp", &format!("tests/guests/{program}"), &format!("kept:/data/{program}")]);
    }
    for (words, code, says) in [
        // A path to a program that the container sees; else its own program gets the words.
        (&["/data/tool.wasm", "env"][..], 0, "arg /data/tool.wasm\narg env\n"),
        (&["/data/tool.wasm", "exit", "1"], 1, "exit code 1"),
        (&["/data/http.wasm"], 1, "it only serves HTTP requests"),
        (&["/data/none.wasm"], 1, "cannot read the program"),
        (&["/nowhere/x.wasm", "env"], 1, "cannot read the program"),
        (&["other", "env"], 0, "no command `other`, so a second instance of its program `tool` was started"),
        (&["tool", "env"], 0, "env WORD=of the map\n"),
        (&["sh", "-c", "echo $WORD; echo >/data/ready"], 0, "of the map\n"),
    ] {
        let output = cluster.run(DHOW, &[&["exec", "kept", "--"], words].concat());
        let said = text(&output.stdout) + &text(&output.stderr);
        assert!(output.status.code() == Some(code) && said.contains(says), "{words:?}: {:?} {said}", output.status);
    }
    eventually(|| {
        let status = text(&cluster.run(DHOW, &["status"]).stdout);
        status.contains("has written files in `/opt`,").then_some(()).ok_or(status)
    });
    // The probe is a command, too.
    eventually(|| {
        let pod = cluster.dhow(&["get", "pod", "kept"]);
        pod.contains("1/1").then_some(()).ok_or(pod)
    });
}

/// The state of a pod's first container; empty where there is none yet.
fn state(cluster: &Cluster, pod: &str) -> Value {
    status(cluster, pod).pointer("/containerStatuses/0/state").cloned().unwrap_or_default()
}

fn status(cluster: &Cluster, pod: &str) -> Value {
    let pod: Value = serde_json::from_str(&cluster.dhow(&["get", "pod", pod, "-o", "json"])).unwrap();
    pod["status"].clone()
}
