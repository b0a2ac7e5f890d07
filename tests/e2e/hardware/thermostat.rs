//! Tests `samples/thermostat` on a node in this process, whose GPIO lines and I²C device are stand-ins.

use crate::harness::eventually;
use crate::members::Member;
use dhow_node::stand_in::{Message, Target, Wire};
use dhow_node::{Builder, I2cDevice, Thresholds, device_interfaces};
use dhow_testing::ON_FULL_DISKS;
use serde_json::json;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

/// An LM75 at 18.5 °C. It fails with its error number, unless that is 0.
struct Thermometer(Arc<AtomicI32>);

impl Target for Thermometer {
    fn transfer(&mut self, messages: &mut [Message]) -> io::Result<()> {
        assert_eq!(messages, [Message::Write(vec![0]), Message::Read(vec![0; 2])]);
        messages[1] = Message::Read(vec![18, 0x80]);
        match self.0.load(Ordering::SeqCst) {
            0 => Ok(()),
            errno => Err(io::Error::from_raw_os_error(errno)),
        }
    }
}

#[test]
fn a_published_driver_controls_its_own_lines_and_leaves_them_safe() {
    let dir = tempfile::tempdir().unwrap();
    let server = Member::first(dir.path());
    let (heater_line, heater) = Wire::attach("heater=/no/chip:0,output,safe=low").unwrap();
    let (window_line, window) = Wire::attach("window=/no/chip:1,input").unwrap();
    let errno = Arc::new(AtomicI32::new(0));
    let device = |settings: &str| {
        let errno = errno.clone();
        settings.parse::<I2cDevice>().unwrap().with_stand_in(move |_| Ok(Box::new(Thermometer(errno.clone()))))
    };
    let devices = ["thermometer=/no/bus:0x48", "spare=/no/bus:0x49"].map(device);
    let interfaces = device_interfaces(&[heater_line, window_line], &devices).unwrap();
    let builder = Builder::new(&server.url, dir.path().join("device"))
        .token(server.dhow(&["token", "create", "--agent"]).trim())
        .name("device")
        .node_ip(Ipv4Addr::LOCALHOST.into())
        .close_ports()
        .eviction(Thresholds::parse(ON_FULL_DISKS[1]).unwrap())
        .compile_on_control_node();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let node = runtime.block_on(interfaces.iter().cloned().fold(builder, Builder::interface).start()).unwrap();

    let logs_show = |name: &str, part: &str| {
        let logs = || server.try_dhow(&["logs", name]);
        eventually(|| logs().and_then(|text| if text.contains(part) { Ok(()) } else { Err(text) }));
    };
    let heater_is = |is_on: bool, step: &str| {
        eventually(|| if heater.is_high() == is_on { Ok(()) } else { Err(step.to_owned()) });
    };
    server.dhow(&["push", "samples/thermostat/thermostat.wasm", "thermostat:1.0"]);
    for (name, limits) in [
        ("without-devices", json!({})),
        ("other-device", json!({"i2c.dhow.dev/spare": 1, "gpio.dhow.dev/heater": 1, "gpio.dhow.dev/window": 1})),
        ("other-line", json!({"i2c.dhow.dev/thermometer": 1, "gpio.dhow.dev/window": 1})),
    ] {
        let container = json!({"name": "c", "image": "thermostat:1.0", "resources": {"limits": limits}});
        let spec = json!({"restartPolicy": "Never", "containers": [container]});
        super::apply_pod(&server, dir.path(), name, &spec);
        logs_show(name, "AccessDenied");
    }

    server.dhow(&["apply", "-f", "samples/thermostat/thermostat.yaml"]);
    logs_show("deployment/thermostat", "18.5 °C, window closed, heater on");
    window.toggle();
    heater_is(false, "the window is open");
    window.toggle();
    heater_is(true, "the window is closed");

    errno.store(libc::ENXIO, Ordering::SeqCst);
    logs_show("deployment/thermostat", "NoAcknowledge");
    errno.store(0, Ordering::SeqCst);
    heater_is(true, "the thermometer has returned");

    // The program exits at this error, and leaves the heater on. Its Pod stays.
    errno.store(libc::EINVAL, Ordering::SeqCst);
    heater_is(false, "the container has failed");
    errno.store(0, Ordering::SeqCst);
    server.dhow(&["delete", "pod", "-l", "app=thermostat"]);
    heater_is(true, "the next Pod runs");

    runtime.block_on(node.stop());
    assert!(!heater.is_high(), "the node has stopped");
}
