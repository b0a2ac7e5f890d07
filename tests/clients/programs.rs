//! Tests client libraries. The Go, Python and JavaScript programs use the token of a ServiceAccount whose Role allows a
//! few requests in one namespace. Those must succeed, and all others must be denied. The Java program uses the
//! kubeconfig that the cluster writes.

use crate::harness::{Cluster, DHOW, eventually, text};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_testing::{CommandExt as _, skip};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The account, its Role, and what it works with.
const WORKER: &str = "tests/clients/worker.yaml";

/// What `run.sh` ends with where a toolchain is missing.
const SKIPPED: i32 = 77;

/// The first run of the Go program downloads and compiles client-go.
const RUN_TIMEOUT: Duration = Duration::from_secs(900);

/// What each program prints.
const OUTCOMES: &str = "\
list: 0 1 1 2
watch: ADDED MODIFIED MODIFIED
log: hello
delete: 403
list secrets: 403
create a pod: 403
bind a role: 403
read another namespace: 403
list all namespaces: 403
list nodes: 403
";

/// Writes a line. Small, for a debug build takes long to compile a large one.
const SPEAKER: &str = r#"(module
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) "\08\00\00\00\06\00\00\00hello\n")
  (func (export "_start") (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 16)))))"#;

#[test]
fn programs_do_what_their_role_allows_and_nothing_else() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let kubeconfig = kubeconfig(&cluster);
    for language in ["go", "python", "js"] {
        let Some(printed) = run(language, &kubeconfig) else { continue };
        assert_eq!(printed, OUTCOMES, "{language}");
        // The next one begins anew.
        cluster.dhow(&["delete", "configmap/notes", "--namespace", "team"]);
    }
}

#[test]
fn fabric8_works_with_its_default_settings() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let Some(printed) = run("java", cluster.kubeconfig().to_str().unwrap()) else { return };
    let expected = "\
kubeconfig: dhow
crud: {a=1, b=2} null
exec: hello 3
upload: true true true 600005 0
informer: added updated deleted
evict: true
";
    assert_eq!(printed, expected);
}

/// Runs the program in a language and returns what it printed; `None`, and a word about it, where that cannot be done here.
#[track_caller]
fn run(language: &str, kubeconfig: &str) -> Option<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut program = Command::new(root.join("tests/clients/run.sh"));
    let output = program.arg(language).env("KUBECONFIG", kubeconfig).output_within(RUN_TIMEOUT).unwrap();
    let errors = text(&output.stderr);
    if output.status.code() == Some(SKIPPED) {
        skip(format!("the client program in {language} cannot run: {}", errors.trim()));
        return None;
    }
    let printed = text(&output.stdout);
    assert!(output.status.success(), "{language}: {}: {printed}{errors}", output.status);
    Some(printed)
}

/// Sets up the account and returns the path of its kubeconfig.
fn kubeconfig(cluster: &Cluster) -> String {
    let dhow = DHOW;
    let get = |what: &str| {
        let found = cluster.run(dhow, &["get", what, "--namespace", "team", "-o", "json"]);
        serde_json::from_slice::<Value>(&found.stdout).map_err(|_| text(&found.stderr))
    };
    let image = cluster.file("speaker.wasm", &wat::parse_str(SPEAKER).unwrap());
    cluster.dhow(&["push", &image, "speaker:1.0"]);
    // The Pod needs the default account, which its namespace has after a moment.
    eventually(|| {
        let applied = cluster.run(dhow, &["apply", "-f", WORKER]);
        if applied.status.success() { Ok(()) } else { Err(text(&applied.stderr)) }
    });
    eventually(|| {
        let phase = get("pod/speaker")?["status"]["phase"].clone();
        if phase == "Succeeded" { Ok(()) } else { Err(format!("the speaker is {phase}")) }
    });
    let (token, ca) = eventually(|| {
        let data = get("secret/worker-token")?["data"].clone();
        let text = |key: &str| data[key].as_str().map(str::to_owned).ok_or(format!("the Secret has no `{key}` yet"));
        Ok((text("token")?, text("ca.crt")?))
    });
    let admin = std::fs::read_to_string(cluster.kubeconfig()).unwrap();
    let server = admin.lines().find_map(|line| line.trim().trim_start_matches("- ").strip_prefix("server: ")).unwrap();
    let kubeconfig = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "worker",
        "contexts": [{"name": "worker", "context": {"cluster": "c", "user": "worker", "namespace": "team"}}],
        "clusters": [{"name": "c", "cluster": {"server": server, "certificate-authority-data": ca}}],
        "users": [{"name": "worker", "user": {"token": text(&STANDARD.decode(token).unwrap())}}],
    });
    cluster.file("worker.kubeconfig", kubeconfig.to_string().as_bytes())
}
