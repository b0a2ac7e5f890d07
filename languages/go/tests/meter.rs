//! An image with two programs, one of which uses a serial port and sockets.

use crate::harness::{eventually, launcher, plug};
use crate::project::Project;
use crate::tools::LANGUAGES;
use dhow_testing::ON_FULL_DISKS;
use rustix::termios::{ControlModes, tcgetattr};
use std::io::{Read as _, Write as _};

#[test]
fn a_serial_port_behaves_as_natively_and_commands_find_a_second_program() {
    let copy = format!("cp -R '{LANGUAGES}/go/tests/meter' .; mv meter/go.mod.in meter/go.mod");
    let Some(project) = Project::created_by(&copy, "meter", &["go"]) else { return };
    let dir = tempfile::tempdir().unwrap();
    let [(native, _), (granted, line)] = ["native", "granted"].map(|name| {
        let path = dir.path().join(name);
        let line = plug(&path);
        // The device's side fails while nobody has the port open.
        let flags = rustix::fs::OFlags::NOCTTY | rustix::fs::OFlags::CLOEXEC;
        let held = rustix::fs::open(&path, flags, rustix::fs::Mode::empty()).unwrap();
        let (mut device, mut bytes) = (line.try_clone().unwrap(), [0; 4096]);
        std::thread::spawn(move || {
            let _held = held;
            while device.read(&mut bytes).and_then(|count| device.write_all(&bytes[..count])).is_ok() {}
        });
        (path.display().to_string(), line)
    });
    let expected = project.run(&format!("go vet ./...; ADDRESS=127.0.0.1:0 DEVICE={native} go run ."));
    assert!(expected.contains("echo: true") && !expected.contains("false"), "{expected}");

    let token = project.run("dhow token create --agent");
    let agent = launcher().agent(dir.path().join("agent"), project.cluster().url()).args(ON_FULL_DISKS);
    let agent = agent.args(["--token", token.trim(), "--name", "device"]);
    let agent = agent.flag("--serial-port", format!("meter-of-another-pod={native}"));
    let _agent = agent.flag("--serial-port", format!("meter={granted}")).start().unwrap();
    project.run("dhow deploy");
    eventually(|| {
        let log = project.run("dhow logs deployment/meter -c meter");
        if log == expected { Ok(()) } else { Err(format!("{log}\nnatively:\n{expected}")) }
    });
    let line = tcgetattr(&line).unwrap();
    assert_eq!((line.output_speed(), line.control_modes.contains(ControlModes::CSTOPB)), (250_000, true));
    assert_eq!(project.run("dhow logs deployment/meter -c first"), "probe first\n");
    assert_eq!(project.run("dhow exec deployment/meter -c meter -- probe now 2>&1"), "probe now\n");
}
