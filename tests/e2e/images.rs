//! Tests the image life cycle from pull to garbage collection, and the diagnostics available for a program.

use crate::harness::{Cluster, DHOW, eventually, exchange, http_get, text};
use dhow_testing::{Lines, Process, skip};
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A pod that traps and wants to be looked at.
const TRAPPING: &str = "
apiVersion: v1
kind: Pod
metadata: {name: trapping, annotations: {dhow.dev/core-dump: 'true'}}
spec:
  restartPolicy: Never
  containers: [{name: c, image: 'tool:1.0', args: [panic]}]
";

/// One that needs its image once, and one that has to stay whatever the node lacks.
const ONCE: &str = "
apiVersion: v1
kind: Pod
metadata: {name: once}
spec:
  nodeName: dhow-1
  restartPolicy: Never
  containers: [{name: c, image: 'tool:1.0', args: [print, '1']}]
---
apiVersion: v1
kind: Pod
metadata: {name: stays}
spec:
  nodeName: dhow-1
  priorityClassName: system-node-critical
  containers: [{name: c, image: 'http:1.0'}]
";

/// Containers of an image that has files, and a shell for its program.
const OF_FILES: &str = "
apiVersion: v1
kind: ConfigMap
metadata: {name: conf}
data: {word: of the cluster}
---
apiVersion: v1
kind: Pod
metadata: {name: site}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 0
  volumes: [{name: conf, configMap: {name: conf}}, {name: data, emptyDir: {}}, {name: site, image: {reference: IMAGE}}]
  containers:
  - {name: starts, image: IMAGE}
  - {name: writes, image: IMAGE, args: [touch made ../made /made; rm word; mv lib moved; ls . moved]}
  - {name: protected, image: IMAGE, args: [touch made ../made /made], securityContext: {readOnlyRootFilesystem: true}}
  - {name: beside, image: IMAGE, args: [cat conf lib/part], volumeMounts: [{name: conf, mountPath: /srv/site/conf, subPath: word}]}
  - {name: elsewhere, image: IMAGE, args: [pwd; touch made; ls; cat /srv/site/word], workingDir: /data,
     volumeMounts: [{name: data, mountPath: /data}]}
  - {name: mounts, image: IMAGE, args: [cat /other/word /part; touch /other/x], volumeMounts: [{name: site, mountPath: /other,
     subPath: srv/site}, {name: site, mountPath: /part, subPath: srv/site/lib/part}]}
  - {name: waits, image: IMAGE, args: [sleep 3600]}
";

/// What manifests of all kinds name, and no registry has for WebAssembly. It leaves a file where it begins.
const BUSYBOX: &str = "
apiVersion: v1
kind: Pod
metadata: {name: busybox}
spec:
  restartPolicy: Never
  containers: [{name: c, image: busybox, command: [sh, -c], args: [pwd; echo written > here; cat here]}]
";

#[test]
fn a_full_disk_costs_unused_images_and_the_logs_of_what_has_ended() {
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("registries.yaml");
    std::fs::write(&config, "garbageCollection: {minAgeSeconds: 1}").unwrap();
    // No disk is empty: the node is short of it however large it is.
    let more = ["--eviction-hard", "nodefs.available<100%", "--registry-config", config.to_str().unwrap()];
    let cluster = Cluster::start_without_code(dir.path(), &more);
    cluster.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    cluster.dhow(&["push", "tests/guests/http.wasm", "http:1.0"]);
    cluster.dhow(&["apply", "-f", &cluster.manifest("once.yaml", ONCE)]);
    let shown = |args: &[&str], sound: fn(&str) -> bool| {
        eventually(|| {
            let shown = cluster.dhow(args);
            if sound(&shown) { Ok(()) } else { Err(shown) }
        });
    };
    shown(&["get", "pod", "once", "-o", "jsonpath={.status.phase}"], |phase| phase == "Succeeded");
    shown(&["get", "node", "dhow-1", "-o", "jsonpath={.status.images[*].names}"], |names| {
        names.contains("http:1.0") && !names.contains("tool:1.0")
    });
    let uid = cluster.dhow(&["get", "pod", "once", "-o", "jsonpath={.metadata.uid}"]);
    // Made for its log.
    let logs = dir.path().join("nodes/dhow-1/logs").join(&uid[..2]);
    eventually(|| {
        let names = std::fs::read_dir(&logs).unwrap().flatten().map(|entry| entry.file_name());
        let left: Vec<_> = names.filter(|name| name.to_string_lossy().contains("_once_")).collect();
        // The record of its exit stays, so that it cannot run again.
        let exit = format!("default_once_{uid}_c.0.exit");
        if left == [exit.as_str()] { Ok(()) } else { Err(format!("{left:?} are left")) }
    });
    shown(&["get", "pod", "stays", "-o", "jsonpath={.status.phase}"], |phase| phase == "Running");
}

#[test]
fn an_image_is_seen_from_its_push_to_its_trap() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_without_code(dir.path(), &[]);
    let pushed = cluster.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    let digest = pushed.split_whitespace().last().unwrap().to_owned();
    cluster.dhow(&["apply", "-f", &cluster.manifest("trapping.yaml", TRAPPING)]);
    let status = eventually(|| {
        let status = status(&cluster, "trapping");
        status.pointer("/state/terminated").map(|_| status.clone()).ok_or(status.to_string())
    });
    assert_eq!(status["imageID"], format!("tool@{digest}"));
    // It was compiled by a process of its own, whose work is in the node's cache.
    let compiled = dir.path().join("nodes/dhow-1/compiled");
    assert_eq!(std::fs::read_dir(compiled).unwrap().count(), 1);
    // Why it ended is in its status; the guest was stripped of its names.
    let message = status["state"]["terminated"]["message"].as_str().unwrap();
    assert!(
        message.starts_with("wasm trap: ") && message.contains("\n  0: function ") && message.len() <= 2048,
        "{message}"
    );
    // The toolbox stands in for an image that is not there.
    cluster.dhow(&["apply", "-f", &cluster.manifest("busybox.yaml", BUSYBOX)]);
    completed(&cluster, "busybox");
    assert_eq!(cluster.dhow(&["logs", "busybox"]), "/tmp\nwritten\n");

    let core = dir.path().join("core");
    let said = cluster.dhow(&["coredump", "trapping", "-o", core.to_str().unwrap()]);
    let dump = std::fs::read(&core).unwrap();
    assert!(dump.starts_with(b"\0asm") && said.contains(&format!("({} bytes)", dump.len())), "{said}");
    assert!(dump.windows(9).any(|part| part == b"corestack"));
    let none = cluster.refused(DHOW, &["coredump", "trapping", "-c", "other"]);
    assert!(none.contains("has no core dump"), "{none}");

    // The news of the pull, and the node's own list.
    for part in [
        "Pulling image \"tool:1.0\"",
        "Successfully pulled image \"tool:1.0\" in ",
        "Image size: ",
        "Compiling image \"tool:1.0\"",
        "Successfully compiled image \"tool:1.0\" in ",
    ] {
        eventually(|| {
            let events = cluster.dhow(&["get", "events"]);
            if events.contains(part) { Ok(()) } else { Err(format!("{part} in {events}")) }
        });
    }
    eventually(|| {
        let node: Value = serde_json::from_str(&cluster.dhow(&["get", "node", "dhow-1", "-o", "json"])).unwrap();
        let names = node.pointer("/status/images/0/names").cloned().unwrap_or_default();
        let expected = json!([format!("tool@{digest}"), "tool:1.0"]);
        if names == expected { Ok(()) } else { Err(names.to_string()) }
    });

    // A program that the node has is asked for under another name.
    cluster.dhow(&["push", "tests/guests/tool.wasm", "tool:2.0"]);
    cluster.dhow(&[
        "apply",
        "-f",
        &cluster.manifest("again.yaml", &TRAPPING.replace("tool:1.0", "tool:2.0").replace("trapping", "again")),
    ]);
    eventually(|| {
        let events = cluster.dhow(&["get", "events"]);
        if events.contains("Successfully pulled image \"tool:2.0\" in ") { Ok(()) } else { Err(events) }
    });

    // The same program, as it is in the registry and as a file.
    for (program, first) in [
        ("tool:1.0", format!("Image:       tool:1.0\nDigest:      {digest}\n")),
        ("tests/guests/tool.wasm", "File:".to_owned()),
    ] {
        let page = cluster.dhow(&["inspect", program]);
        assert!(page.starts_with(&first), "{page}");
        assert!(page.contains("Entry point: command") && page.contains("  wasi:cli/environment@0.2."), "{page}");
    }
    let toolbox = cluster.dhow(&["inspect", "dhow.dev/toolbox"]);
    assert!(toolbox.starts_with("Image:       dhow.dev/toolbox:latest\nDigest:      sha256:"), "{toolbox}");
    let wasm = program("tests/guests/tool.wasm");
    let cut = cluster.file("cut.wasm", &wasm[..wasm.len() / 2]);
    for (args, says) in [
        (&["inspect", "nothing:1.0"][..], "was not found"),
        (&["inspect", "tests/guests"], "`tests/guests` is a directory: specify a Wasm file in it, or an image"),
        (&["inspect", "nope.wasm"], "reading `nope.wasm`: No such file or directory"),
        (&["push", &cut, "cut:1.0"], &format!("`{cut}` is not a Wasm program: ")),
        (&["push", "README.md", "text:1.0"], "`README.md` is not a Wasm program: it starts with the bytes"),
        (&["push", "Cargo.toml", "text:1.0"], "`Cargo.toml`: `spin_manifest_version` must be 2"),
    ] {
        let refused = cluster.refused(DHOW, args);
        assert!(refused.contains(says), "{args:?}: {refused}");
    }
}

/// `docker-registry` behind a password.
struct Registry {
    _process: Process,
    authority: String,
}

const BASIC: &str = "cm9ib3Q6c2VjcmV0";

impl Registry {
    /// Reports the test as skipped if `docker-registry` is not installed.
    #[track_caller]
    fn start(dir: &Path) -> Option<Self> {
        let named = std::env::var_os("DOCKER_REGISTRY").map(PathBuf::from);
        let mut programs = named.into_iter().chain([PathBuf::from("/usr/bin/docker-registry")]);
        let Some(program) = programs.find(|path| path.exists()) else {
            skip("`docker-registry` is not installed, and DOCKER_REGISTRY does not point to it");
            return None;
        };
        let htpasswd = dir.join("htpasswd");
        // `robot` and `secret`.
        std::fs::write(&htpasswd, "robot:$2y$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a\n").unwrap();
        let config = json!({"version": "0.1", "log": {"level": "info"}, "http": {"addr": "127.0.0.1:0", "secret": "s"},
            "storage": {"filesystem": {"rootdirectory": dir.join("registry")}},
            "auth": {"htpasswd": {"realm": "test", "path": htpasswd}}});
        let path = dir.join("registry.yml");
        std::fs::write(&path, config.to_string()).unwrap();
        let mut command = Command::new(program);
        command.arg("serve").arg(path).env("OTEL_TRACES_EXPORTER", "none");
        let mut process = Process::spawn(command.stdout(Stdio::null()).stderr(Stdio::piped())).unwrap();
        let address = Lines::read("registry", process.stderr.take().unwrap()).after("listening on ");
        Some(Self { _process: process, authority: address.split(['"', ',', ' ']).next().unwrap().to_owned() })
    }

    /// Pushes an image; its layers and its configuration are told with their media types.
    fn push(&self, repository: &str, tag: &str, layers: &[(&str, &[u8])], config: (&str, &[u8])) {
        let blob = |(kind, bytes): (&str, &[u8])| {
            let digest = digest_of(bytes);
            let begun = self.send("POST", &format!("/v2/{repository}/blobs/uploads/"), b"");
            let location = begun.lines().find_map(|line| line.strip_prefix("Location: ")).unwrap().trim().to_owned();
            let path = &location[location.find("/v2/").unwrap()..];
            self.send("PUT", &format!("{path}&digest={digest}"), bytes);
            json!({"mediaType": kind, "digest": digest, "size": bytes.len()})
        };
        let layers: Vec<_> = layers.iter().copied().map(blob).collect();
        let manifest = json!({"schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": blob(config), "layers": layers});
        self.send("PUT", &format!("/v2/{repository}/manifests/{tag}"), manifest.to_string().as_bytes());
    }

    /// A cluster whose node knows the password.
    fn cluster(&self, dir: &Path) -> Cluster {
        let rules = dir.join("registries.yaml");
        let rule =
            json!({"prefix": self.authority, "plainHttp": true, "username": "robot", "passwordFile": "password"});
        std::fs::write(dir.join("password"), "secret").unwrap();
        std::fs::write(&rules, json!({"registries": [rule]}).to_string()).unwrap();
        Cluster::start_without_code(&dir.join("cluster"), &["--registry-config", rules.to_str().unwrap()])
    }

    fn send(&self, method: &str, path: &str, body: &[u8]) -> String {
        let mut stream = TcpStream::connect(&self.authority).unwrap();
        let kind = if path.contains("/manifests/") {
            "application/vnd.oci.image.manifest.v1+json"
        } else {
            "application/octet-stream"
        };
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: {}\r\nAuthorization: Basic {BASIC}\r\nContent-Type: {kind}\r\n\
             Content-Length: {}\r\nConnection: close\r\n\r\n",
            self.authority,
            body.len()
        );
        stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).unwrap();
        let answer = text(&answer);
        assert!(answer.starts_with("HTTP/1.1 20"), "{method} {path}: {answer}");
        answer
    }
}

fn digest_of(bytes: &[u8]) -> String {
    use sha2::Digest as _;
    sha2::Sha256::digest(bytes).iter().fold("sha256:".to_owned(), |text, byte| text + &format!("{byte:02x}"))
}

#[test]
fn a_registry_elsewhere_lets_in_whose_pod_or_account_has_the_secret() {
    let dir = tempfile::tempdir().unwrap();
    let Some(registry) = Registry::start(dir.path()) else { return };
    let config = ("application/vnd.wasm.config.v0+json", &b"{}"[..]);
    registry.push("team/tool", "1.0", &[("application/wasm", &program("tests/guests/tool.wasm"))], config);
    let host = &registry.authority;
    let rules = dir.path().join("registries.yaml");
    std::fs::write(&rules, json!({"registries": [{"prefix": host, "plainHttp": true}]}).to_string()).unwrap();
    let cluster =
        Cluster::start_without_code(&dir.path().join("cluster"), &["--registry-config", rules.to_str().unwrap()]);
    let auths = json!({"auths": {host: {"username": "robot", "password": "secret"}}}).to_string();
    let pod = |name: &str, more: Value| {
        let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {
            "restartPolicy": "Never",
            "containers": [{"name": "c", "image": format!("{host}/team/tool:1.0"), "args": ["exit", "0"]}]}});
        pod["spec"].as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        pod
    };
    let objects = json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "pull"}, "type": "kubernetes.io/dockerconfigjson",
            "stringData": {".dockerconfigjson": auths}},
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "puller"}, "imagePullSecrets": [{"name": "pull"}]},
        pod("with", json!({"imagePullSecrets": [{"name": "pull"}]})),
        pod("without", json!({"imagePullSecrets": [{"name": "none-such"}]})),
    ]});
    cluster.dhow(&["apply", "-f", &cluster.manifest("objects.json", &objects.to_string())]);
    completed(&cluster, "with");
    let account = json!({"serviceAccountName": "puller"});
    cluster.dhow(&["apply", "-f", &cluster.manifest("account.json", &pod("account", account).to_string())]);
    completed(&cluster, "account");
    // The image is on the node, and still not for everybody.
    let waiting = eventually(|| {
        let status = status(&cluster, "without");
        let waiting = status.pointer("/state/waiting").cloned().unwrap_or_default();
        let pulls = waiting["reason"].as_str().is_some_and(|reason| reason.contains("ImagePull"));
        if pulls { Ok(waiting) } else { Err(status.to_string()) }
    });
    assert!(waiting["message"].as_str().unwrap().contains("denied the node's request"), "{waiting}");
}

#[test]
fn a_container_sees_the_files_of_its_image_and_starts_where_that_says() {
    let dir = tempfile::tempdir().unwrap();
    let Some(registry) = Registry::start(dir.path()) else { return };
    let mut archive = tar::Builder::new(Vec::new());
    for (path, bytes) in [
        ("srv/site/shell.wasm", dhow_toolbox::wasm()),
        ("srv/site/tool.wasm", program("tests/guests/tool.wasm")),
        ("srv/site/word", b"of the image\n".to_vec()),
        ("srv/site/lib/part", b", and a part\n".to_vec()),
    ] {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o644);
        archive.append_data(&mut header, path, &bytes[..]).unwrap();
    }
    let config = json!({"architecture": "wasm", "os": "wasip2", "config": {"WorkingDir": "/srv/site",
        "Entrypoint": ["./shell.wasm", "sh", "-c"], "Cmd": ["pwd; cat word"]}});
    let layer = ("application/vnd.oci.image.layer.v1.tar", &archive.into_inner().unwrap()[..]);
    registry.push("site", "1.0", &[layer], ("application/vnd.oci.image.config.v1+json", config.to_string().as_bytes()));

    let cluster = registry.cluster(dir.path());
    let manifest = OF_FILES.replace("IMAGE", &format!("'{}/site:1.0'", registry.authority));
    cluster.dhow(&["apply", "-f", &cluster.manifest("site.yaml", &manifest)]);
    let refused = |path: &str| format!("touch: {path}: Read-only file system\n");
    for (container, expected) in [
        ("starts", "/srv/site\nof the image\n".to_owned()),
        ("writes", ".:\nmade\nmoved\nshell.wasm\ntool.wasm\n\nmoved:\npart\n".to_owned()),
        ("protected", ["made", "../made", "/made"].map(refused).concat()),
        ("beside", "of the cluster, and a part\n".to_owned()),
        ("elsewhere", "/data\nmade\nof the image\n".to_owned()),
        ("mounts", "of the image\n, and a part\n".to_owned() + &refused("/other/x")),
    ] {
        eventually(|| {
            let output = cluster.run(DHOW, &["logs", "site", "-c", container]);
            let log = text(&output.stdout);
            if log == expected { Ok(()) } else { Err(format!("{container}: {log}{}", text(&output.stderr))) }
        });
    }
    // Commands begin there as well, and may be programs of the image.
    let exec = |words: &[&str]| {
        let output = cluster.run(DHOW, &[&["exec", "site", "-c", "waits", "--"], words].concat());
        text(&output.stdout) + &text(&output.stderr)
    };
    eventually(|| {
        Some(exec(&["cat", "word"])).filter(|said| said == "of the image\n").ok_or("it does not run yet".to_owned())
    });
    assert_eq!(exec(&["/srv/site/tool.wasm", "read", "/srv/site/lib/part"]), ", and a part\n\n");
    assert_eq!(exec(&["/srv/site/tool.wasm", "write", "/srv/site/word", "x"]), "written\n");
    assert_eq!(exec(&["cat", "word"]), "x");
}

#[test]
fn images_that_other_tools_push_run_as_pods() {
    let dir = tempfile::tempdir().unwrap();
    let Some(registry) = Registry::start(dir.path()) else { return };
    let (shell, tool) = (dhow_toolbox::wasm(), program("tests/guests/tool.wasm"));
    let page = format!("<p>{}</p>\n", "long ".repeat(30));
    let application = json!({"spin_lock_version": 0, "metadata": {"name": "site"},
        "triggers": [{"id": "trigger--site", "trigger_type": "http", "trigger_config": {"component": "site", "route": "/..."}}],
        "components": [{"id": "site", "source": {"content_type": "application/wasm", "digest": digest_of(&shell)},
            "env": {"MODE": "fast"},
            "files": [{"inline": "c2hvcnQK", "digest": digest_of(b"short\n"), "path": "word"},
                {"digest": digest_of(page.as_bytes()), "path": "static/page"}]}]})
    .to_string();
    let oci = |os: &str, config: Value| {
        let config = json!({"architecture": "wasm", "os": os, "config": config,
            "rootfs": {"type": "layers", "diff_ids": []}});
        ("application/vnd.oci.image.config.v1+json", config.to_string())
    };
    let spin =
        oci("Wasip1", json!({"Labels": {"com.fermyon.spin.lockedAppDigest": digest_of(application.as_bytes())}}));
    let runwasi =
        oci("wasip1", json!({"Entrypoint": ["tool.wasm", "print"], "Labels": {"containerd.runwasi.layers": "1"}}));
    let artifact = json!({"created": "2026-01-01T00:00:00Z", "architecture": "wasm", "os": "wasip2",
        "layerDigests": [digest_of(&tool)], "component": {"exports": ["wasi:cli/run@0.2.0"], "imports": []}});
    let artifact = ("application/vnd.wasm.config.v0+json", artifact.to_string());
    let actor = ("application/vnd.wasmcloud.actor.archive.config", "{}".to_owned());
    let forms = [
        // What `spin registry push` makes.
        (
            "spin",
            spin,
            &[
                ("application/vnd.wasm.content.layer.v1+wasm", &shell[..]),
                ("application/vnd.wasm.content.layer.v1+data", page.as_bytes()),
                ("application/vnd.fermyon.spin.application.v1+config", application.as_bytes()),
            ][..],
            &["sh", "-c", "echo $MODE; ls /static; cat /word /static/page"][..],
            format!("fast\npage\nshort\n{page}"),
        ),
        // `oci-tar-builder` of runwasi, as an image and as an artifact, which is also what `wash push` of wasmCloud makes.
        (
            "runwasi",
            runwasi,
            &[("application/vnd.bytecodealliance.wasm.component.layer.v0+wasm", &tool)],
            &["1"],
            "line 0\n".to_owned(),
        ),
        ("artifact", artifact, &[("application/wasm", &tool)], &["print", "2"], "line 0\nline 1\n".to_owned()),
        // `wash push` before that.
        (
            "wash",
            actor,
            &[("application/vnd.module.wasm.content.layer.v1+wasm", &tool)],
            &["print", "1"],
            "line 0\n".to_owned(),
        ),
    ];
    let cluster = registry.cluster(dir.path());
    for (name, (kind, config), layers, args, _) in &forms {
        registry.push(name, "1.0", layers, (kind, config.as_bytes()));
        let image = format!("{}/{name}:1.0", registry.authority);
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {
            "restartPolicy": "Never", "containers": [{"name": "c", "image": image, "args": args}]}});
        cluster.dhow(&["apply", "-f", &cluster.manifest("pod.json", &pod.to_string())]);
    }
    for (name, _, _, _, says) in &forms {
        completed(&cluster, name);
        assert_eq!(cluster.dhow(&["logs", name]), *says, "{name}");
    }
}

/// An application of Spin, and a way to it.
const SHOP: &str = "
apiVersion: v1
kind: Pod
metadata: {name: shop, labels: {app: shop}}
spec:
  containers:
  - name: c
    image: IMAGE
    readinessProbe: {httpGet: {path: /.well-known/spin/health, port: 8080}}
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec: {type: NodePort, selector: {app: shop}, ports: [{port: 80, targetPort: 8080}]}
";

#[test]
fn the_components_of_a_spin_application_run_as_one_container() {
    let dir = tempfile::tempdir().unwrap();
    let Some(registry) = Registry::start(dir.path()) else { return };
    let (http, visits) = (program("tests/guests/http.wasm"), program("samples/visits/visits.wasm"));
    let trigger = |component: &str, route: &str| {
        let config = json!({"component": component, "route": route});
        json!({"id": component, "trigger_type": "http", "trigger_config": config})
    };
    let application = json!({"spin_lock_version": 0,
        "triggers": [trigger("front", "/..."), trigger("files", "/files"), trigger("none", "/none")],
        "components": [{"id": "front", "source": {"digest": digest_of(&http)}, "env": {"MODE": "fast"}},
            {"id": "files", "source": {"digest": digest_of(&visits)}, "files": [{"inline": "YQ", "path": "data/visits"}]},
            {"id": "none", "source": {"digest": digest_of(&visits)}}]})
    .to_string();
    let layers = [
        ("application/vnd.wasm.content.layer.v1+wasm", &http[..]),
        ("application/vnd.wasm.content.layer.v1+wasm", &visits),
        ("application/vnd.fermyon.spin.application.v1+config", application.as_bytes()),
    ];
    registry.push("shop", "1.0", &layers, ("application/vnd.oci.image.config.v1+json", b"{}"));
    let cluster = registry.cluster(dir.path());
    let (image, rules) = (format!("{}/shop:1.0", registry.authority), dir.path().join("registries.yaml"));
    let page = cluster.dhow(&["inspect", &image, "--registry-config", rules.to_str().unwrap()]);
    let routes: Vec<_> = page.lines().filter_map(|line| line.strip_prefix("Routes:")).map(str::trim).collect();
    assert_eq!(routes, ["/...", "/files", "/none"]);
    let shop = SHOP.replace("IMAGE", &format!("'{image}'"));
    cluster.dhow(&["apply", "-f", &cluster.manifest("shop.yaml", &shop)]);
    let port = cluster.node_port("shop");
    assert_eq!(http_get(port, "/env?MODE"), "fast");
    assert_eq!(http_get(port, "/header?spin-path-info"), "/header");
    // This program counts in its file, and only one component has that.
    for (path, says) in [("/files", "200 OK"), ("/none", "No such file or directory")] {
        let answer = exchange(port, format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").as_bytes());
        assert!(answer.as_ref().is_ok_and(|answer| answer.contains(says)), "{path}: {answer:?}");
    }
}

/// A file of the repository.
fn program(path: &str) -> Vec<u8> {
    std::fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)).unwrap()
}

/// Waits until the container of a pod has ended well.
fn completed(cluster: &Cluster, pod: &str) {
    eventually(|| {
        let status = status(cluster, pod);
        let ended = status.pointer("/state/terminated/exitCode") == Some(&json!(0));
        if ended { Ok(()) } else { Err(status.to_string()) }
    });
}

fn status(cluster: &Cluster, pod: &str) -> Value {
    let pod: Value = serde_json::from_str(&cluster.dhow(&["get", "pod", pod, "-o", "json"])).unwrap();
    pod.pointer("/status/containerStatuses/0").cloned().unwrap_or_default()
}

#[test]
fn a_pod_uses_the_full_name_under_which_tools_push() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_without_code(dir.path(), &[]);
    let image = format!("{}/team/quiet:1", cluster.url().trim_start_matches("https://"));
    let program = wat::parse_str(r#"(module (memory (export "memory") 1) (func (export "_start")))"#).unwrap();
    cluster.dhow(&["push", &cluster.file("quiet.wasm", &program), &image]);
    cluster.dhow(&["inspect", &image]);
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "full"},
        "spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": image}]}});
    cluster.dhow(&["apply", "-f", &cluster.file("pod.json", pod.to_string().as_bytes())]);
    eventually(|| {
        let pod: Value = serde_json::from_str(&cluster.dhow(&["get", "pod/full", "-o", "json"])).unwrap();
        if pod["status"]["phase"] == "Succeeded" { Ok(()) } else { Err(pod["status"].to_string()) }
    });
    cluster.dhow(&["images", "remove", &image]);
}

#[test]
fn the_status_warns_about_a_removed_image_and_a_nearly_full_namespace() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let program = "samples/hello-http/hello-http.wasm";
    let shows = |words: &str, is_shown: bool| {
        eventually(|| {
            let status = cluster.dhow(&["status"]);
            if status.contains(words) == is_shown { Ok(()) } else { Err(status) }
        });
    };
    cluster.dhow(&["push", program, "default/web:1"]);
    let pod = json!({"containers": [{"name": "web", "image": "default/web:1"}]});
    let web = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": {
        "selector": {"matchLabels": {"app": "web"}}, "template": {"metadata": {"labels": {"app": "web"}}, "spec": pod}}});
    cluster.dhow(&["apply", "-f", &cluster.manifest("web", &web.to_string())]);
    cluster.dhow(&["rollout", "status", "deployment/web"]);

    let removal = cluster.run(DHOW, &["image", "remove", "default/web:1"]);
    assert!(removal.status.success() && text(&removal.stderr).contains("Deployment default/web"), "{removal:?}");
    let missing = "warning: Deployment default/web: New Pods may not get their image";
    shows(missing, true);
    let pushed = cluster.dhow(&["push", program, "default/web:1"]);
    shows(missing, false);

    let limit = json!({"apiVersion": "v1", "kind": "Namespace",
        "metadata": {"name": "default", "annotations": {"dhow.dev/image-storage": "1Ki"}}});
    cluster.dhow(&["push", program, "default/web:2"]);
    cluster.dhow(&["apply", "-f", &cluster.manifest("limit", &limit.to_string())]);
    let command = "dhow image remove --unused -n default";
    shows(command, true);
    assert!(cluster.refused(DHOW, &["push", program, "default/web:3"]).contains(command));
    let kept = cluster.run(DHOW, &["image", "remove", "--unused"]);
    assert!(kept.stdout.is_empty() && text(&kept.stderr).contains("in the last hour: 1"), "{kept:?}");
    for tag in ["1", "2"] {
        let file = std::fs::File::open(dir.path().join("server/registry/repositories/default/web/_tags").join(tag));
        file.unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    }
    let removed = cluster.dhow(&["image", "remove", "--unused", "-n", "default"]);
    assert_eq!(removed.trim(), "image \"default/web:2\" removed");
    cluster.dhow(&["image", "remove", &format!("default/web@{}", pushed.split_whitespace().last().unwrap())]);
    shows(missing, true);
}
