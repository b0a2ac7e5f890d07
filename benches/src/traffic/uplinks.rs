//! Measures a device of a Site: its failover to a modem, and its idle traffic after one call across the uplink.

use super::device::{self, Device, NAME};
use super::{MONTH_S, SETTLE, TIMEOUT, start_controls, status_bytes};
use crate::cluster::{Sum, post, until};
use crate::control::{Agent, Control};
use crate::store::bench_dir;
use crate::{figure, namespace};
use anyhow::{Context as _, ensure};
use dhow_api::site::{self, Profile};
use dhow_client::{Client, Method};
use serde_json::{Value as Tree, json};
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

const PODS: &str = "/api/v1/namespaces/default/pods";
/// An unused link closes after five or six heartbeats.
const LINK_CLOSED: Duration = Duration::from_secs(160);
const FAILOVER_MAX: Duration = Duration::from_secs(200);

/// In these scripts, `device` runs `ip` in the agent's namespace. The address that it has left gets no more packets.
const MODEM: &str = "
ip link add radio up type veth peer name wwan0 netns $1
ip address add 10.98.0.1/32 dev radio
device address add 10.98.0.2/24 dev wwan0
device link set wwan0 up";
const TO_MODEM: &str = "
ip route del 10.99.0.100
ip route add 10.98.0.2 dev radio
device route add 10.99.0.0/29 via 10.98.0.1";
const TO_LAN: &str = "
ip route del 10.98.0.2
ip route add 10.99.0.100 dev device
device route del 10.99.0.0/29";

pub(crate) async fn failover() -> anyhow::Result<()> {
    if !namespace::is_inside() {
        return namespace::run_inside("failover", "--members 3");
    }
    let (_controls, client, device) = start().await?;
    run_pod(&client, ("talker", NAME), &["print", "1"], "Succeeded").await?;
    change_network(&device, MODEM)?;
    for (name, script) in [("modem", TO_MODEM), ("lan", TO_LAN)] {
        sleep(SETTLE).await;
        change_network(&device, script)?;
        let began = Instant::now();
        let logs = async {
            while !matches!(timeout(Duration::from_secs(1), log(&client, "talker")).await, Ok(Ok(_))) {
                sleep(Duration::from_millis(100)).await;
            }
        };
        timeout(FAILOVER_MAX, logs).await.context("the logs did not return")?;
        figure(&format!("failover to the {name}, to working logs"), format!("{:.1} s", began.elapsed().as_secs_f64()));
        run_pod(&client, (name, NAME), &["print", "1"], "Succeeded").await?;
        figure("  to a new Pod that has run", format!("{:.1} s", began.elapsed().as_secs_f64()));
    }
    Ok(())
}

pub(crate) async fn idle_link(idle_s: u32) -> anyhow::Result<()> {
    if !namespace::is_inside() {
        return namespace::run_inside("idle-link", &format!("--idle-seconds {idle_s}"));
    }
    let (controls, client, device) = start().await?;
    let _center = Agent::start_with(&controls[0], "center", &bench_dir()?, &["--eviction-hard=memory.available<1Mi"])?;
    let spec = json!({"selector": {"app": "server"}, "ports": [{"port": 7000}]});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "server"}, "spec": spec});
    post(&client, "/api/v1/namespaces/default/services", &service).await?;
    run_pod(&client, ("server", "center"), &["echo", "7000"], "Running").await?;
    run_pod(&client, ("resident", NAME), &["sleep"], "Running").await?;
    sleep(SETTLE).await;
    run_pod(&client, ("caller", NAME), &["call", "server:7000", "hello"], "Succeeded").await?;
    ensure!(log(&client, "caller").await?.trim() == "hello", "the call across the uplink failed");

    let rest = |time: Duration| {
        device.count(async move {
            sleep(time).await;
            anyhow::Ok(())
        })
    };
    let closing = rest(LINK_CLOSED).await?.total();
    figure(&format!("the first {} s after the call", LINK_CLOSED.as_secs()), format!("{closing} B"));
    let idle = rest(Duration::from_secs(idle_s.into())).await?.total();
    figure(&format!("the next {idle_s} s"), format!("{idle} B"));
    let status = status_bytes(&client, &device).await? as f64 * 1000.0 / Profile::default().status_ms as f64;
    let month = closing as f64 + (idle as f64 / f64::from(idle_s) + status) * MONTH_S;
    figure("a month after one call across the uplink", format!("{:.1} MB", month / 1e6));
    Ok(())
}

async fn start() -> anyhow::Result<(Vec<Control>, Client, Device)> {
    device::prepare_network()?;
    let controls = start_controls(3)?;
    let client = controls[0].client()?;
    controls[0].dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"])?;
    let spec = json!({"sharedServices": ["default/server"]});
    let shop = json!({"apiVersion": "dhow.dev/v1alpha1", "kind": "Site", "metadata": {"name": "shop"}, "spec": spec});
    post(&client, site::PATH, &shop).await?;
    let token = controls[0].dhow(&["token", "create", "--agent", "--site", "shop"])?;
    let device = Device::start(&controls[0], &token, tempfile::tempdir_in(bench_dir()?)?)?;
    Ok((controls, client, device))
}

async fn run_pod(client: &Client, (name, node): (&str, &str), args: &[&str], phase: &str) -> anyhow::Result<()> {
    let container = json!({"name": "c", "image": "tool:1.0", "command": ["tool"], "args": args});
    let spec = json!({"nodeName": node, "restartPolicy": "Never", "containers": [container]});
    let metadata = json!({"name": name, "labels": {"app": name}});
    post(client, PODS, &json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})).await?;
    let (path, one) = (format!("{PODS}?fieldSelector=metadata.name%3D{name}"), Sum { wanted: 1, patience: TIMEOUT });
    until(client, &path, one, |pod: &Tree| u64::from(pod["status"]["phase"] == phase)).await?;
    Ok(())
}

async fn log(client: &Client, pod: &str) -> anyhow::Result<String> {
    let response = client.request(Method::GET, &format!("{PODS}/{pod}/log"), "*/*", None).await?;
    ensure!(response.status.is_success(), "reading the log of `{pod}`: {}", response.status);
    Ok(String::from_utf8_lossy(&response.body).into_owned())
}

fn change_network(device: &Device, script: &str) -> anyhow::Result<()> {
    let pid = device.pid().to_string();
    let script = format!("device() {{ nsenter -t {pid} -n ip \"$@\"; }}{script}");
    ensure!(Command::new("sh").args(["-ec", &script, "sh", &pid]).status()?.success(), "`{script}` failed");
    Ok(())
}
