//! Tests `samples/embedded-node`: a device's program that embeds a node, and a Pod that controls the device even while
//! the control plane is down.

#[allow(clippy::print_stdout, reason = "a program says that it is ready")]
#[path = "../../samples/embedded-node/src/main.rs"]
mod greenhouse;

use crate::harness::eventually;
use crate::members::Member;
use dhow_testing::{Launch, Node};
use std::fs;
use std::path::Path;
use std::process::Command;

/// Is set where this binary is the device.
const DEVICE: &str = "DHOW_TEST_DEVICE";

/// The sample's `main`, when the test below executes this binary again.
#[test]
fn device() {
    if std::env::var_os(DEVICE).is_some() {
        greenhouse::main().unwrap();
    }
}

fn start(server: &Member, device: &Path) -> Node {
    let token = server.dhow(&["token", "create", "--agent"]);
    let mut command = Command::new(std::env::current_exe().unwrap());
    // The test harness takes the sample's arguments for names of further tests, which there are none of.
    command.args(["embedded::device", "--exact", "--nocapture", "--test-threads=2", &server.url, token.trim()]);
    Launch::from(command).args([device]).env(DEVICE, "1").start().unwrap()
}

#[test]
fn a_pod_steers_the_device_that_it_runs_on_also_without_a_control_plane() {
    let dir = tempfile::tempdir().unwrap();
    let server = Member::first(dir.path());
    let greenhouse = dir.path().join("greenhouse");
    fs::create_dir(&greenhouse).unwrap();
    let warms_to = |celsius: &str, percent: &str| {
        fs::write(greenhouse.join("temperature"), celsius).unwrap();
        eventually(|| match fs::read_to_string(greenhouse.join("window")) {
            Ok(open) if open == percent => Ok(()),
            open => Err(format!("{open:?}")),
        });
    };
    let _device = start(&server, &greenhouse);
    server.dhow(&["push", "samples/embedded-node/gardener/gardener.wasm", "gardener:1.0"]);
    server.dhow(&["apply", "-f", "samples/embedded-node/greenhouse.yaml"]);
    warms_to("25.0", "50");
    drop(server);
    warms_to("28.0", "80");
}
