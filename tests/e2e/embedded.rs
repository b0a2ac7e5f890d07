//! Tests `samples/embedded-node`: a device's program that embeds a node, and a Pod that controls the device even while
//! the control plane is down.

mod firmware;
#[allow(clippy::print_stdout, unreachable_pub, reason = "the sample is a program")]
#[path = "../../samples/embedded-node/src/main.rs"]
mod greenhouse;
mod lifetime;

use crate::harness::eventually;
use crate::members::Member;
use dhow_files::Access;
use dhow_testing::{ChildExt as _, Lines, Process};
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

/// Returns thresholds that a nearly full test machine stays above.
fn lenient_eviction() -> dhow_node::Thresholds {
    dhow_node::Thresholds::parse("memory.available<1Mi,nodefs.available<1Mi").unwrap()
}

fn start(url: &str, token: &str, device: &Path) -> (Process, Lines) {
    let mut command = Command::new(std::env::current_exe().unwrap());
    // The test harness takes the sample's arguments for names of further tests, which there are none of.
    command.args(["embedded::device", "--exact", "--nocapture", "--test-threads=2", url, token]);
    Process::with_lines("greenhouse", command.arg(device).env(DEVICE, "1")).unwrap()
}

#[test]
fn a_device_waits_for_its_first_join_and_then_restarts_offline() {
    let dir = tempfile::tempdir().unwrap();
    let mut server = Member::first(dir.path());
    let greenhouse = dir.path().join("greenhouse");
    fs::create_dir(&greenhouse).unwrap();
    let set_temperature =
        |celsius: &str| dhow_files::write(&greenhouse.join("temperature"), celsius.as_bytes(), Access::Public).unwrap();
    let holds = |file: &str, expected: &[u8]| {
        eventually(|| match fs::read(greenhouse.join(file)) {
            Ok(found) if found == expected => Ok(()),
            found => Err(format!("{file}: {found:?}")),
        });
    };
    server.dhow(&["apply", "-f", "samples/shop/site.yaml"]);
    let token = server.dhow(&["token", "create", "--agent", "--site", "shop"]);
    server.dhow(&["push", "samples/embedded-node/gardener/gardener.wasm", "gardener:1.0"]);
    server.dhow(&["apply", "-f", "samples/embedded-node/greenhouse.yaml"]);
    server.kill();

    let (mut device, lines) = start(&server.url, token.trim(), &greenhouse);
    lines.line_with("cannot join yet");
    server.restart();
    let pod = lines.after(r#"online, ready Pods: [""#).replace(r#""]"#, "");
    server.dhow(&["get", "pod", &pod]);
    holds("irrigation", &[0xa5, 0x00]);
    set_temperature("25.0");
    lines.line_with(&format!("default/{pod} opens the window by 50 %"));

    server.signal(libc::SIGTERM);
    let offline = format!(r#"offline, ready Pods: ["{pod}"]"#);
    lines.line_with(&offline);
    holds("irrigation", &[0xa5, 0xff]);
    server.kill();
    set_temperature("28.0");
    holds("window", b"80");

    device.signal(libc::SIGTERM).unwrap();
    assert!(device.wait_in_time().unwrap().success());
    fs::remove_file(greenhouse.join("irrigation")).unwrap();
    set_temperature("23.0");
    let (_device, lines) = start(&server.url, "unused", &greenhouse);
    lines.line_with(&offline);
    holds("window", b"30");
    holds("irrigation", &[0xa5, 0xff]);
}
