//! Counts the bytes that a device needs for a 6 MB image on a link of 1 Mbit/s that is up for 30 s of every 110 s.

use super::device::{self, Device, NAME};
use super::start_controls;
use crate::cluster::{Sum, post, root, until};
use crate::store::bench_dir;
use crate::{figure, namespace};
use anyhow::ensure;
use serde_json::{Value as Tree, json};
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const IMAGE_BYTES: usize = 6_000_000;
const UP: Duration = Duration::from_secs(30);
const DOWN: Duration = Duration::from_secs(80);
const TIMEOUT: Duration = Duration::from_secs(1200);
const PODS: &str = "/api/v1/namespaces/default/pods";

pub(crate) async fn measure() -> anyhow::Result<()> {
    if !namespace::is_inside() {
        return namespace::run_inside("download", "--members 1");
    }
    device::prepare_network()?;
    let control = start_controls(1)?.remove(0);
    let (client, file) = (control.client()?, control.dir().join("large.wasm"));
    std::fs::write(&file, large_program()?)?;
    control.dhow(&["push", &file.to_string_lossy(), "large:1.0"])?;
    control.dhow(&["apply", "-f", "samples/shop/site.yaml"])?;
    let token = control.dhow(&["token", "create", "--site", "shop"])?;
    let device = Device::start(&control, &token, tempfile::tempdir_in(bench_dir()?)?)?;
    let spec = json!({"nodeName": NAME, "containers": [{"name": "web", "image": "large:1.0"}]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "large"}, "spec": spec});
    run("tc qdisc add dev device root tbf rate 1mbit burst 16k latency 200ms")?;
    let began = Instant::now();
    let rollout = async {
        post(&client, PODS, &pod).await?;
        let runs = |pod: &Tree| u64::from(pod["status"]["phase"] == "Running");
        tokio::select! {
            done = until(&client, PODS, Sum { wanted: 1, patience: TIMEOUT }, runs) => done,
            failed = interrupt() => failed,
        }
    };
    let megabytes = device.count(rollout).await?.total() as f64 / 1e6;
    let result = format!("{megabytes:.1} MB in both directions, running after {} s", began.elapsed().as_secs());
    figure("a 6 MB image on a link that is up 30 s of every 110 s", result);
    Ok(())
}

/// Loses all packets for a while, again and again. Neither end gets an error, and the lost packets are counted.
async fn interrupt() -> anyhow::Result<()> {
    loop {
        sleep(UP).await;
        // Without ARP, each end sends to its own hardware address.
        run("ip link set device address 02:00:00:00:00:02")?;
        sleep(DOWN).await;
        run("ip link set device address 02:00:00:00:00:01")?;
    }
}

fn run(line: &str) -> anyhow::Result<()> {
    ensure!(Command::new("env").args(line.split(' ')).status()?.success(), "`{line}` failed");
    Ok(())
}

/// Pads a sample with a custom section. Programs are not compressed on their way.
fn large_program() -> anyhow::Result<Vec<u8>> {
    let mut program = std::fs::read(root().join("samples/hello-http/hello-http.wasm"))?;
    let size = IMAGE_BYTES - program.len() - 5;
    let seven_bits = |at: usize| (size >> at).to_le_bytes()[0] & 0x7f;
    program.extend([0, seven_bits(0) | 0x80, seven_bits(7) | 0x80, seven_bits(14) | 0x80, seven_bits(21), 1, b'x']);
    program.resize(IMAGE_BYTES, 0);
    Ok(program)
}
