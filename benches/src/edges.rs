//! Measures how soon a program reacts to an edge on a GPIO line: `samples/thermostat` on a node in this process, with
//! stand-in devices.
//!
//! The time ends when the program's next call, a reading, reaches its thermometer. So it is an upper bound for the
//! wake-up. It leaves out the interrupt of a real chip.

use crate::cluster::root;
use crate::control::Control;
use crate::figure;
use anyhow::{Context as _, anyhow};
use dhow_node::stand_in::{Message, Target, Wire};
use dhow_node::{Builder, I2cDevice, Thresholds, device_interfaces};
use dhow_testing::ON_FULL_DISKS;
use std::io;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// The pause before each edge, in which the program starts to wait and the node's threads fall asleep.
const PAUSE: Duration = Duration::from_millis(10);
/// Deadline for each reading. The first one follows the program's compilation.
const READING_MAX: Duration = Duration::from_secs(60);

/// Notes the time of each transfer.
struct Thermometer(watch::Sender<Instant>);

impl Target for Thermometer {
    fn transfer(&mut self, _: &mut [Message]) -> io::Result<()> {
        self.0.send_replace(Instant::now());
        Ok(())
    }
}

pub(crate) async fn measure(edges: usize) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let control = Control::start(dir.path())?;
    let (heater_line, _heater) = Wire::attach("heater=/no/chip:0,output,safe=low")?;
    let (window_line, window) = Wire::attach("window=/no/chip:1,input")?;
    let (note, mut readings) = watch::channel(Instant::now());
    let thermometer: I2cDevice = "thermometer=/no/bus:0x48".parse().map_err(|why: String| anyhow!(why))?;
    let thermometer = thermometer.with_stand_in(move |_| Ok(Box::new(Thermometer(note.clone()))));
    let interfaces = device_interfaces(&[heater_line, window_line], &[thermometer]).map_err(|why| anyhow!(why))?;
    let builder = Builder::new(control.url(), dir.path().join("device"))
        .token(control.dhow(&["token", "create", "--agent"])?.trim())
        .name("device")
        .node_ip(Ipv4Addr::LOCALHOST.into())
        .close_ports()
        .eviction(Thresholds::parse(ON_FULL_DISKS[1]).map_err(|why| anyhow!(why))?)
        .compile_on_control_node();
    let node = interfaces.into_iter().fold(builder, Builder::interface).start().await?;
    let sample = |file: &str| root().join("samples/thermostat").join(file).display().to_string();
    control.dhow(&["push", &sample("thermostat.wasm"), "thermostat:1.0"])?;
    control.dhow(&["apply", "-f", &sample("thermostat.yaml")])?;
    timeout(READING_MAX, readings.changed()).await.context("waiting for the program to start")??;

    let mut times = Vec::new();
    for _ in 0..edges {
        sleep(PAUSE).await;
        let began = Instant::now();
        window.toggle();
        let reading = timeout(READING_MAX, readings.wait_for(|at| *at > began)).await;
        times.push(*reading.context("waiting for the program to wake up")?? - began);
    }
    times.sort_unstable();
    let ms = |percent: usize| times[times.len() * percent / 100].as_secs_f64() * 1e3;
    figure("from an edge to the program's next call: p50; p99", format!("{:.3} ms; {:.3} ms", ms(50), ms(99)));
    node.stop().await;
    Ok(())
}
