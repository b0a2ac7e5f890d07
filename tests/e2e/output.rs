//! Commands whose standard output is a closed pipe or a full disk.

use crate::harness::{Cluster, eventually, launcher, own_address, text};
use dhow_testing::{ChildExt as _, ON_FULL_DISKS};
use serde_json::json;
use std::path::Path;
use std::process::{Command, Stdio};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Sink {
    Closed,
    Full,
}

impl Sink {
    fn open(self) -> Stdio {
        match self {
            Self::Closed => std::io::pipe().unwrap().1.into(),
            Self::Full => std::fs::File::options().write(true).open("/dev/full").unwrap().into(),
        }
    }
}

fn dhow(kubeconfig: &Path, line: &str) -> Command {
    let mut command = launcher().client(kubeconfig);
    command.args(line.split(' '));
    command
}

fn config_maps(prefix: &str) -> String {
    let map = |name| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("{prefix}-{name}")}});
    ["first", "second", "last"].map(|name| map(name).to_string()).join("\n---\n")
}

#[test]
fn changes_are_completed_and_streams_end() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let services = "services: {a: {image: dhow.dev/toolbox, command: [sh, -c, echo ahoy; sleep 600]}}";
    let compose = format!("compose -f {} -p p", cluster.manifest("compose.yaml", services));
    for (sink, prefix, success) in [(Sink::Closed, "closed", 0), (Sink::Full, "full", 1)] {
        for (line, code) in [
            ("--help".to_owned(), success),
            ("completion bash".to_owned(), success),
            (format!("apply -f {}", cluster.manifest("maps.yaml", &config_maps(prefix))), success),
            (format!("get configmap {prefix}-last --watch"), success),
            (format!("{compose} up"), success),
            (format!("{compose} logs --follow"), success),
            ("logs -n p deployment/a --follow".to_owned(), success),
            ("exec -n p deployment/a -- sh -c echo;sleep\t600".to_owned(), 141),
        ] {
            let mut command = dhow(&cluster.kubeconfig(), &line);
            let output = command.stdout(sink.open()).stderr(Stdio::piped()).spawn().unwrap().output_in_time().unwrap();
            let errors = text(&output.stderr);
            assert_eq!(output.status.code(), Some(code), "{sink:?}, {line}: {errors}");
            assert!(!errors.contains("terminated"), "{sink:?}, {line}: {errors}");
            let reports = errors.matches("error: writing to standard output").count();
            assert_eq!(reports, usize::from(sink == Sink::Full), "{sink:?}, {line}: {errors}");
        }
        cluster.dhow(&["get", "configmap", &format!("{prefix}-last")]);
    }
}

#[test]
fn help_keeps_its_styles() {
    let output = launcher().command().arg("--help").env_clear().env("CLICOLOR_FORCE", "1").output().unwrap();
    assert!(text(&output.stdout).contains("\x1b[1m"));
}

#[test]
fn a_cluster_keeps_running() {
    for sink in [Sink::Closed, Sink::Full] {
        let dir = tempfile::tempdir().unwrap();
        let (data, manifest) = (dir.path().join("data"), dir.path().join("maps.yaml"));
        std::fs::write(&manifest, config_maps("map")).unwrap();
        let kubeconfig = data.join("dhow.kubeconfig");
        let up = launcher().up(&data, format!("{}:0", own_address(&data))).env("KUBECONFIG", &kubeconfig);
        let mut up = up.args(ON_FULL_DISKS).flag("--apply", &manifest).stdout(sink.open()).spawn().unwrap();
        eventually(|| {
            assert_eq!(up.try_wait().unwrap(), None, "{sink:?}");
            let output = dhow(&kubeconfig, "get configmap map-last").output().unwrap();
            if output.status.success() { Ok(()) } else { Err(text(&output.stderr)) }
        });
        up.signal(libc::SIGTERM).unwrap();
        assert_eq!(up.wait_in_time().unwrap().success(), sink == Sink::Closed);
    }
}
