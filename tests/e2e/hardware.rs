//! Tests agents on devices: `samples/sensor` with a pseudo-terminal as its serial port, and a small address space.

mod thermostat;

use crate::harness::{TIMEOUT, eventually, get_once, http_get, own_address, plug};
use crate::members::Member;
use dhow_testing::{Launch, Lines};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;

const RESOURCE: &str = "serial.dhow.dev/sensor";

/// A library whose `check` succeeds if it may open a port.
const LIBRARY: &str = r#"(component
    (import "dhow:serial/ports@0.1.0" (instance $ports (export "names" (func (result (list string))))))
    (core module $heap
        (memory (export "memory") 1)
        (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.mul (local.get 2) (i32.const 64))))
    (core instance $heap (instantiate $heap))
    (alias core export $heap "memory" (core memory $memory))
    (alias core export $heap "realloc" (core func $realloc))
    (core func $names (canon lower (func $ports "names") (memory $memory) (realloc $realloc)))
    (core module $m
        (import "" "memory" (memory 1))
        (import "" "names" (func $names (param i32)))
        (func (export "check") (result i32) (call $names (i32.const 0)) (i32.eqz (i32.load (i32.const 4)))))
    (core instance $m (instantiate $m
        (with "" (instance (export "memory" (memory $memory)) (export "names" (func $names))))))
    (func $check (result (result)) (canon lift (core func $m "check")))
    (instance (export "acme:shop/stock@1.0.0") (export "check" (func $check))))"#;

fn device(server: &Member, dir: &Path) -> Launch {
    server.agent(dir.join("device"), "device").flag("--compile", "control-node")
}

fn apply_pod(server: &Member, dir: &Path, name: &str, spec: &Value) {
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
    let path = dir.join("pod.json");
    fs::write(&path, pod.to_string()).unwrap();
    server.dhow(&["apply", "-f", path.to_str().unwrap()]);
}

#[test]
fn slow_clients_of_one_pod_do_not_exhaust_a_small_address_space() {
    let dir = tempfile::tempdir().unwrap();
    let (server, ip) = (Member::first(dir.path()), own_address(dir.path()));
    let mut agent = device(&server, dir.path());
    let limit = libc::rlimit { rlim_cur: 512 << 30, rlim_max: 512 << 30 };
    // SAFETY: setrlimit(2) is async-signal-safe, and only reads `limit`.
    unsafe {
        agent.command.pre_exec(move || match libc::setrlimit(libc::RLIMIT_AS, &raw const limit) {
            0 => Ok(()),
            _ => Err(std::io::Error::last_os_error()),
        });
    }
    let _agent = agent.flag("--node-ip", ip.to_string()).start().unwrap();
    server.dhow(&["push", "tests/guests/http.wasm", "http:1.0"]);
    let [busy, neighbor] = ["busy", "neighbor"].map(|name| {
        let at = dhow_testing::reserve_address(ip).unwrap();
        let ports = json!([{"containerPort": 8080, "hostPort": at.port()}]);
        apply_pod(
            &server,
            dir.path(),
            name,
            &json!({"containers": [{"name": "c", "image": "http:1.0", "ports": ports}]}),
        );
        http_get(at, "/");
        at
    });

    // Each request holds an instance, because its body never ends. Those that find no slot get 503 after 10 s.
    let send = |_| {
        let mut stream = TcpStream::connect(busy).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.write_all(b"POST /echo HTTP/1.1\r\nhost: x\r\ncontent-length: 2\r\n\r\na").unwrap();
        stream
    };
    let clients: Vec<TcpStream> = (0..128).map(send).collect();
    let is_served = |mut stream: &TcpStream| {
        let mut status = [0; 12];
        stream.read_exact(&mut status).unwrap();
        status == *b"HTTP/1.1 200"
    };
    let served = clients.iter().filter(|stream| is_served(stream)).count();
    assert!((1..=40).contains(&served), "{served} instances");
    let answer = get_once(neighbor, "/").unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
}

#[test]
fn only_the_pod_that_holds_a_serial_port_reads_it_and_it_survives_unplugging() {
    let dir = tempfile::tempdir().unwrap();
    let (server, tty) = (Member::first(dir.path()), dir.path().join("tty"));
    let start_agent = |more: &[&str]| device(&server, dir.path()).args(more).start().unwrap();
    let agent = start_agent(&["--serial-port", &format!("sensor={}", tty.display())]);
    let get = |kind: &str, name: &str| -> Value {
        serde_json::from_str(&server.dhow(&["get", kind, name, "-o", "json"])).unwrap()
    };
    let shows = |args: &[&str], part: &str| {
        eventually(|| server.try_dhow(args).and_then(|text| if text.contains(part) { Ok(()) } else { Err(text) }));
    };
    let apply = |name: &str, spec: Value| apply_pod(&server, dir.path(), name, &spec);
    let create = |name: &str, node: &str, args: &[&str], units: u32| {
        let resources = json!({"limits": {RESOURCE: units}});
        let container = json!({"name": "c", "image": "sensor:1.0", "args": args, "resources": resources});
        apply(name, json!({"nodeName": node, "restartPolicy": "Never", "containers": [container]}));
    };
    assert_eq!(get("node", "device")["status"]["allocatable"][RESOURCE], "1");

    // A linked component has the access of its importer. A Pod that has ended releases the port.
    for (image, text) in [("main:1.0", crate::linking::MAIN), ("library:1.0", LIBRARY)] {
        let path = dir.path().join("program.wasm");
        fs::write(&path, wat::parse_str(text).unwrap()).unwrap();
        server.dhow(&["push", path.to_str().unwrap(), image]);
    }
    for (name, of_main, phase) in [("importer-asks", 1, "Succeeded"), ("library-asks", 0, "Failed")] {
        let main = json!({"name": "main", "image": "main:1.0", "resources": {"limits": {RESOURCE: of_main}}});
        let library = json!({"name": "library", "image": "library:1.0", "restartPolicy": "Always",
            "resources": {"limits": {RESOURCE: 1 - of_main}}});
        apply(name, json!({"restartPolicy": "Never", "initContainers": [library], "containers": [main]}));
        shows(&["get", "pod", name, "-o", "jsonpath={.status.phase}"], phase);
    }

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
    let _agent = start_agent(&[]);
    let status = &get("node", "device")["status"];
    assert_eq!([&status["capacity"][RESOURCE], &status["allocatable"][RESOURCE]], [&Value::Null; 2]);
    create("late", "device", &[], 1);
    shows(&["get", "pod", "late", "-o", "json"], "this node has no serial port `sensor`");
}
