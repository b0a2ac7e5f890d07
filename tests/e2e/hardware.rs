//! Tests `samples/sensor` on an agent whose serial port is a pseudo-terminal.

use crate::harness::{Lines, eventually};
use crate::members::{Member, Process};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::Write as _;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::process::Command;

const RESOURCE: &str = "serial.dhow.dev/sensor";

/// Links `path` to a new pseudo-terminal, and returns the sensor's side.
fn plug(path: &Path) -> File {
    let master = File::options().read(true).write(true).open("/dev/ptmx").unwrap();
    let mut number: libc::c_uint = 0;
    // SAFETY: the descriptor is open, and TIOCGPTN writes one integer.
    unsafe {
        assert_eq!(libc::unlockpt(master.as_raw_fd()), 0);
        assert_eq!(libc::ioctl(master.as_raw_fd(), libc::TIOCGPTN, &mut number), 0);
    }
    std::os::unix::fs::symlink(format!("/dev/pts/{number}"), path).unwrap();
    master
}

fn start_agent(server: &Member, dir: &Path, more: &[&str]) -> Process {
    let token = server.dhow(&["token", "create", "--agent"]);
    let mut command = Command::new(env!("CARGO_BIN_EXE_dhow"));
    command.args(["agent", "--server", &server.url, "--token", token.trim(), "--name", "device"]);
    command.args(["--compile", "control-node", "--eviction-hard", "memory.available<1Mi"]);
    Process::start(command.args(more).arg("--data-dir").arg(dir.join("device"))).0
}

#[test]
fn only_the_pod_that_holds_a_serial_port_reads_it_and_it_survives_unplugging() {
    let dir = tempfile::tempdir().unwrap();
    let (server, tty) = (Member::first(dir.path()), dir.path().join("tty"));
    let agent = start_agent(&server, dir.path(), &["--serial-port", &format!("sensor={}", tty.display())]);
    let get = |kind: &str, name: &str| -> Value {
        serde_json::from_str(&server.dhow(&["get", kind, name, "-o", "json"])).unwrap()
    };
    let shows = |args: &[&str], part: &str| {
        eventually(|| server.try_dhow(args).and_then(|text| if text.contains(part) { Ok(()) } else { Err(text) }));
    };
    let create = |name: &str, node: &str, args: &[&str], units: u32| {
        let resources = json!({"limits": {RESOURCE: units}});
        let container = json!({"name": "c", "image": "sensor:1.0", "args": args, "resources": resources});
        let spec = json!({"nodeName": node, "restartPolicy": "Never", "containers": [container]});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
        let path = dir.path().join("pod.json");
        fs::write(&path, pod.to_string()).unwrap();
        server.dhow(&["apply", "-f", path.to_str().unwrap()]);
    };
    assert_eq!(get("node", "device")["status"]["allocatable"][RESOURCE], "1");

    // The device is absent at first.
    server.dhow(&["push", "samples/sensor/sensor.wasm", "sensor:1.0"]);
    server.dhow(&["apply", "-f", "samples/sensor/sensor.yaml"]);
    let logs = ["logs", "deployment/sensor"];
    shows(&logs, "sensor: Error::Disconnected");
    let mut sensor = plug(&tty);
    shows(&logs, "sensor is open");
    sensor.write_all(b"21.5\r\n").unwrap();
    shows(&logs, "sensor: 21.5\n");

    // The holder now waits in a read, and other Pods run.
    create("stranger", "", &["sensor"], 0);
    create("second", "", &[], 1);
    shows(&["logs", "stranger"], "access denied");
    shows(&["get", "pod", "second", "-o", "json"], &format!("Insufficient {RESOURCE}"));
    server.dhow(&["delete", "pod", "second"]);
    create("pinned", "device", &["sensor", "MEAS?"], 1);

    fs::remove_file(&tty).unwrap();
    drop(sensor);
    shows(&logs, "sensor: 21.5\nsensor: Error::Disconnected");
    let mut sensor = plug(&tty);
    // Input from before the port is opened again is discarded.
    eventually(|| {
        sensor.write_all(b"22.5\n").unwrap();
        server.try_dhow(&logs).and_then(|text| if text.contains("sensor: 22.5\n") { Ok(()) } else { Err(text) })
    });
    let pods: Value = serde_json::from_str(&server.dhow(&["get", "pods", "-l", "app=sensor", "-o", "json"])).unwrap();
    assert_eq!(pods["items"][0]["status"]["containerStatuses"][0]["restartCount"], 0);

    // A Pod that bypasses the scheduler waits until the holder has gone.
    shows(&["get", "pod", "pinned", "-o", "json"], "is in use by other Pods");
    // Reading the sensor's side fails while nobody has the port open.
    let _keeps_open = File::options().read(true).custom_flags(libc::O_NOCTTY).open(&tty).unwrap();
    let queries = Lines::read("sensor", sensor.try_clone().unwrap());
    server.dhow(&["delete", "deployment", "sensor"]);
    queries.line_with("MEAS?");
    sensor.write_all(b"23.5\n").unwrap();
    shows(&["logs", "pinned"], "sensor: 23.5\n");

    // Without the flag, the node withdraws the resource.
    drop(agent);
    let _agent = start_agent(&server, dir.path(), &[]);
    let status = &get("node", "device")["status"];
    assert_eq!([&status["capacity"][RESOURCE], &status["allocatable"][RESOURCE]], [&Value::Null; 2]);
    create("late", "device", &[], 1);
    shows(&["get", "pod", "late", "-o", "json"], "this node has no serial port `sensor`");
}
