//! Tests `dhow run --job`, as a user who may only edit one namespace.

use crate::harness::{Cluster, eventually, text};
use crate::printer::apply;
use dhow_testing::{ChildExt as _, CommandExt as _, Process};
use serde_json::json;
use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

/// Writes three bytes that are no text to standard output, and one to standard error. Exits with 42.
const TOOL: &str = r#"(module
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) "\10\00\00\00\03\00\00\00\13\00\00\00\01\00\00\00\ff\00\0de")
  (func (export "_start")
    (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 32)))
    (drop (call $write (i32.const 2) (i32.const 8) (i32.const 1) (i32.const 32)))
    (call $exit (i32.const 42))))"#;

const EDIT: &str = "test ! -e secret.env || exit 9; echo started; read line; echo $line >> kept; echo theirs > both; \
    echo theirs > secret.env; mkdir -p tmp; cat link > tmp/new; rm gone; ln -s ../outside escape";

#[test]
fn a_tool_runs_on_a_folder_and_leaves_nothing_in_the_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    add_editor(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let job = |args: &[&str]| {
        let mut command = cluster.client();
        command.current_dir(folder).args(["--as", "editor", "-n", "team", "run", "--job", "--dir", "."]).args(args);
        command
    };
    let shell = |script: &str| job(&["--image", "dhow.dev/toolbox", "--", "sh", "-c", script]);
    let assert_is_clean = || {
        eventually(|| {
            let left = cluster.dhow(&["get", "jobs,pods", "-n", "team", "-o", "name"]);
            left.is_empty().then_some(()).ok_or(left)
        });
    };

    let tool = wat::parse_str(TOOL).unwrap();
    fs::write(folder.join("tool.wasm"), &tool).unwrap();
    for image in ["./tool.wasm", &cluster.file("elsewhere.wasm", &tool)] {
        let output = job(&["--image", image]).output_in_time().unwrap();
        // A slow cluster adds notes.
        let told = text(&output.stderr);
        assert!(told.lines().any(|line| line.split("dhow: ").next() == Some("e")), "{told}");
        assert_eq!(output.stdout, b"\xff\0\r");
        assert_eq!(output.status.code(), Some(42));
        assert_eq!(fs::read_dir(folder).unwrap().count(), 1);
    }
    let printed = job(&["--image", "./tool.wasm", "--dry-run"]).try_run().unwrap();
    assert!(printed.contains("kind: Job"), "{printed}");
    assert_is_clean();

    edit_on_both_sides(folder, shell(EDIT));
    assert_is_clean();

    let mut waiting = shell("echo started; sleep infinity");
    let (mut process, lines) = Process::with_lines("job", waiting.stdin(Stdio::null())).unwrap();
    lines.after("started");
    process.signal(libc::SIGINT).unwrap();
    assert_eq!(process.wait_in_time().unwrap().code(), Some(130));
    assert_is_clean();

    let mut endless = shell("yes").stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
    drop(endless.stdout.take());
    assert_eq!(endless.wait_in_time().unwrap().code(), Some(141));
    assert_is_clean();
}

fn edit_on_both_sides(folder: &Path, mut command: Command) {
    for (name, content) in
        [(".gitignore", "*.env"), ("secret.env", "mine"), ("kept", "old\n"), ("both", "old"), ("gone", "old")]
    {
        fs::write(folder.join(name), content).unwrap();
    }
    std::os::unix::fs::symlink("gone", folder.join("link")).unwrap();
    let log = tempfile::NamedTempFile::new().unwrap();
    command.stdin(Stdio::piped()).stderr(log.reopen().unwrap());
    let (mut process, lines) = Process::with_lines("job", &mut command).unwrap();
    lines.after("started");
    fs::write(folder.join("both"), "mine").unwrap();
    process.stdin.take().unwrap().write_all(b"typed\n").unwrap();
    let status = process.wait_in_time().unwrap();

    let told = fs::read_to_string(log.path()).unwrap();
    assert_eq!(status.code(), Some(1), "{told}");
    for line in ["Git ignores them: secret.env\n", "back: kept, tmp/new\n", "`: gone\n", "created: escape\n"] {
        assert!(told.contains(line), "{line}: {told}");
    }
    let saved = Path::new(told.rsplit('`').nth(1).unwrap());
    let moved = Path::new(told.split("moved to `").nth(1).unwrap().split('`').next().unwrap());
    for (path, content) in [
        (folder.join("kept"), "old\ntyped\n"),
        (folder.join("tmp/new"), "old"),
        (moved.join("gone"), "old"),
        (folder.join("both"), "mine"),
        (folder.join("secret.env"), "mine"),
        (saved.join("both"), "theirs\n"),
        (saved.join("secret.env"), "theirs\n"),
    ] {
        assert_eq!(fs::read_to_string(&path).unwrap(), content, "{}", path.display());
    }
    assert!(!folder.join("gone").exists());
    assert!(!folder.join("escape").is_symlink());
}

fn add_editor(cluster: &Cluster) {
    let group = "rbac.authorization.k8s.io";
    let metadata = json!({"name": "team", "labels": {"pod-security.kubernetes.io/enforce": "restricted"}});
    apply(cluster, &json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}));
    let binding = json!({
        "apiVersion": format!("{group}/v1"), "kind": "RoleBinding", "metadata": {"namespace": "team", "name": "edit"},
        "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": "edit"},
        "subjects": [{"apiGroup": group, "kind": "User", "name": "editor"}],
    });
    apply(cluster, &binding);
}
