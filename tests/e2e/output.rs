//! Commands whose standard output is a closed pipe or a full disk.

use crate::harness::{Cluster, ON_FULL_DISKS, eventually, own_address, signal, text};
use crate::members::Process;
use dhow_testing::ChildExt as _;
use serde_json::json;
use std::path::Path;
use std::process::{Command, Stdio};

const DHOW: &str = env!("CARGO_BIN_EXE_dhow");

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
    let mut command = Command::new(DHOW);
    command.args(line.split(' ')).env("KUBECONFIG", kubeconfig);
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
    let output = Command::new(DHOW).arg("--help").env_clear().env("CLICOLOR_FORCE", "1").output().unwrap();
    assert!(text(&output.stdout).contains("\x1b[1m"));
}

#[test]
fn a_cluster_keeps_running() {
    for sink in [Sink::Closed, Sink::Full] {
        let dir = tempfile::tempdir().unwrap();
        let (data, manifest) = (dir.path().join("data"), dir.path().join("maps.yaml"));
        std::fs::write(&manifest, config_maps("map")).unwrap();
        let kubeconfig = data.join("dhow.kubeconfig");
        let mut up = dhow(&kubeconfig, &format!("up --bind {}:0", own_address(&data)));
        up.args(ON_FULL_DISKS).arg("--data-dir").arg(&data).arg("--apply").arg(&manifest);
        let mut up = Process(up.stdout(sink.open()).spawn().unwrap());
        eventually(|| {
            assert_eq!(up.0.try_wait().unwrap(), None, "{sink:?}");
            let output = dhow(&kubeconfig, "get configmap map-last").output().unwrap();
            if output.status.success() { Ok(()) } else { Err(text(&output.stderr)) }
        });
        signal(&up.0, libc::SIGTERM);
        assert_eq!(up.0.wait_in_time().unwrap().success(), sink == Sink::Closed);
    }
}
