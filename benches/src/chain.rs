//! Measures a chain of shops with real agent processes: all join at once, return after a restart of the control node,
//! and get a release while some devices are broken and shops close in turn. Another case compares releases with and
//! without edits of the devices' settings.

use crate::cgroup::Group;
use crate::cluster::{dhow, post, run_client, start_node};
use crate::control::{Resident, cpu};
use crate::figure;
use crate::store::bench_dir;
use anyhow::{Context as _, ensure};
use dhow_api::{Tree, meta, site};
use dhow_client::{Client, Config, PatchType};
use dhow_fleet::waves::{Phase, Status};
use dhow_testing::{Dhow, Node};
use serde_json::json;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const SHOP_TILLS: usize = 4;
/// One device in this many is broken before the release.
const BROKEN_EVERY: usize = 50;
/// A fifth of a core, in a period of 100 ms.
const QUOTA_US: u64 = 20_000;
/// The time for which a third of the shops is closed.
const NIGHT: Duration = Duration::from_secs(120);
/// The time between two edits, each of one device's settings.
const EDIT_INTERVAL: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(1_800);
/// The lists cost the control node processor time too.
const POLL: Duration = Duration::from_secs(2);
const SET: &str = "/apis/apps/v1/namespaces/default/daemonsets/till";

/// `only` names the cases to run: `free`, `held`, `release` or `edits`. All run if it is empty. `agent_binary` is a
/// small agent for the devices.
pub(crate) async fn measure(devices: usize, agent_binary: Option<&Path>, only: &[String]) -> anyhow::Result<()> {
    rlimit::increase_nofile_limit(u64::MAX).context("raising the open-file limit")?;
    let wants = |case: &str| only.is_empty() || only.iter().any(|it| it == case);
    let setup = Setup { devices, agent_binary, broken_every: Some(BROKEN_EVERY), heartbeat: None };
    // This case comes first, because the page of benchmarks takes the last time of joining.
    if wants("edits") {
        // Each step of a release waits for a heartbeat, and a minute for a broken device. That would hide the edits' cost.
        let mut chain = Chain::start(Setup { broken_every: None, heartbeat: Some("10s"), ..setup }, None).await?;
        chain.join().await?;
        chain.compare_edits().await?;
    }
    if wants("free") || wants("release") {
        let mut chain = Chain::start(setup, None).await?;
        chain.join_and_return().await?;
        if wants("release") {
            chain.release().await?;
        }
    }
    if wants("held") {
        match Group::create("cpu", ("cpu.cfs_quota_us", QUOTA_US)) {
            Ok(group) => Chain::start(setup, Some(&group)).await?.join_and_return().await?,
            Err(error) => println!("SKIPPED: a control node with a fifth of a core: {error:#}"),
        }
    }
    Ok(())
}

#[derive(Clone, Copy)]
struct Setup<'a> {
    devices: usize,
    agent_binary: Option<&'a Path>,
    broken_every: Option<usize>,
    /// The heartbeat interval of the Sites, unless that is the default.
    heartbeat: Option<&'a str>,
}

impl Setup<'_> {
    fn is_broken(&self, device: usize) -> bool {
        self.broken_every.is_some_and(|every| device % every == 1)
    }
}

struct Chain<'a> {
    agents: BTreeMap<usize, Node>,
    control: Node,
    group: Option<&'a Group>,
    client: Client,
    token: String,
    setup: Setup<'a>,
    dir: tempfile::TempDir,
}

impl<'a> Chain<'a> {
    /// Starts a control node that has the Sites, a ConfigMap for each device, and a DaemonSet with a claim for each.
    async fn start(setup: Setup<'a>, group: Option<&'a Group>) -> anyhow::Result<Self> {
        let dir = tempfile::tempdir_in(bench_dir()?)?;
        let control = start_node(&mut dhow()?.server(dir.path().join("control"), "127.0.0.1:0"))?;
        let kubeconfig = dir.path().join("control/dhow.kubeconfig");
        let client = Client::new(Config::from_kubeconfig(&kubeconfig)?)?;
        for tag in ["till:1", "till:2", "till:3", "till:4"] {
            run_client(&kubeconfig, &["push", "samples/hello-http/hello-http.wasm", tag])?;
        }
        for shop in 0..setup.devices.div_ceil(SHOP_TILLS) {
            let metadata = json!({"name": format!("shop-{shop:03}")});
            let mut shop = json!({"apiVersion": "dhow.dev/v1alpha1", "kind": "Site", "metadata": metadata});
            if let Some(interval) = setup.heartbeat {
                meta::set(&mut shop, "spec.heartbeatInterval", interval);
            }
            post(&client, site::PATH, &shop).await?;
        }
        for device in 0..setup.devices {
            // A till without its key never starts.
            let data = json!({if setup.is_broken(device) { "TYPO" } else { "TILL" }: device.to_string()});
            let metadata = json!({"name": format!("till.node.till-{device:03}")});
            let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
            post(&client, "/api/v1/namespaces/default/configmaps", &map).await?;
        }
        post(&client, SET.trim_end_matches("/till"), &daemon_set()).await?;
        let token = run_client(&kubeconfig, &["token", "create", "--pending"])?;
        Ok(Self { agents: BTreeMap::new(), control, group, client, token, setup, dir })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn switch_on(&mut self, devices: Range<usize>) -> anyhow::Result<()> {
        // The small agent has no flag `--compile`.
        let (binary, flags): (Dhow<'_>, &[&str]) = match self.setup.agent_binary {
            Some(path) => (Dhow::new(path), &[]),
            None => (dhow()?, &["--compile", "control-node"]),
        };
        for device in devices {
            let address = Ipv4Addr::from(u32::from(Ipv4Addr::new(127, 77, 0, 1)) + u32::try_from(device)?);
            let agent =
                binary.agent(self.path(&device.to_string()), self.control.ready()).env("DHOW_TOKEN", &self.token);
            let agent = agent.flag("--name", format!("sn{device}")).flag("--node-ip", address.to_string());
            self.agents.insert(device, agent.args(flags).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?);
        }
        Ok(())
    }

    fn title(&self) -> String {
        let health = if self.setup.broken_every.is_none() { "healthy " } else { "" };
        let limit = if self.group.is_some() { ", a fifth of a core" } else { "" };
        format!("{} {health}devices{limit}", self.setup.devices)
    }

    async fn join(&mut self) -> anyhow::Result<()> {
        self.group.map(|group| group.add(self.control.id())).transpose()?;
        let (began, used) = (Instant::now(), cpu(self.control.id())?);
        self.switch_on(0..self.setup.devices)?;
        let mut list = String::new();
        for device in 0..self.setup.devices {
            writeln!(list, "- {{device: sn{device}, name: till-{device:03}, site: shop-{:03}}}", device / SHOP_TILLS)?;
        }
        let (file, kubeconfig) = (self.path("devices.yaml"), self.path("control/dhow.kubeconfig"));
        std::fs::write(&file, list)?;
        // The command fails while some devices have not asked yet.
        while let Err(error) = run_client(&kubeconfig, &["node", "approve", "-f", &file.to_string_lossy()]) {
            ensure!(began.elapsed() < TIMEOUT, "{error:#}");
            sleep(POLL).await;
        }
        let healthy = self.healthy() as i64;
        self.until("the tills", async || Ok(self.client.get(SET).await?["status"]["numberReady"] == healthy)).await?;
        self.report(&format!("{}: from power to serving", self.title()), began, used)
    }

    async fn join_and_return(&mut self) -> anyhow::Result<()> {
        self.join().await?;
        let address = self.control.ready().trim_start_matches("https://").to_owned();
        let before = self.connected().await?;
        self.control.terminate()?;
        let began = Instant::now();
        self.control = start_node(&mut dhow()?.server(self.path("control"), address))?;
        self.group.map(|group| group.add(self.control.id())).transpose()?;
        let is_back = async || Ok(self.connected().await?.iter().zip(before).all(|(now, before)| *now >= before));
        self.until("the links and feeds", is_back).await?;
        self.report(&format!("{}: all back after a restart", self.title()), began, Duration::ZERO)
    }

    fn healthy(&self) -> usize {
        (0..self.setup.devices).filter(|device| !self.setup.is_broken(*device)).count()
    }

    /// Returns the links of devices, their watches and feeds, and the ready tills.
    async fn connected(&self) -> anyhow::Result<[usize; 3]> {
        let page = self.client.request(dhow_client::Method::GET, "/metrics", "text/plain", None).await?.body;
        let page = String::from_utf8_lossy(&page);
        let gauge = |name: &str| page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
        let ready = serde_json::from_value(self.client.get(SET).await?["status"]["numberReady"].take())?;
        Ok([gauge("dhow_relay_nodes ").unwrap_or(0), gauge("dhow_api_watches ").unwrap_or(0), ready])
    }

    async fn release(&mut self) -> anyhow::Result<()> {
        let (began, used) = (Instant::now(), cpu(self.control.id())?);
        let generation = self.set_image("till:2").await?;
        let third = self.setup.devices.div_ceil(3).next_multiple_of(SHOP_TILLS);
        for turn in 0.. {
            // The first wave is in the first third.
            let start = (turn + 1) % 3 * third;
            let closed = start..self.setup.devices.min(start + third);
            let mut agents: Vec<Node> = closed.clone().filter_map(|device| self.agents.remove(&device)).collect();
            agents.iter_mut().try_for_each(|agent| agent.signal(libc::SIGTERM))?;
            let morning = Instant::now() + NIGHT;
            while Instant::now() < morning {
                if let Some(status) = self.finished(generation, began).await? {
                    figure(
                        "a release, tills updated",
                        format!("{} of {} that were not broken", status.updated, self.healthy()),
                    );
                    return self.report(&format!("a release through {} nights", turn + 1), began, used);
                }
                sleep(POLL).await;
            }
            drop(agents);
            self.switch_on(closed)?;
        }
        Ok(())
    }

    /// Times a release without edits, and one during which the settings of one device change every ten seconds.
    async fn compare_edits(&self) -> anyhow::Result<()> {
        let mut seconds = Vec::new();
        let mut edit_count = 0_u32;
        for (image, has_edits) in [("till:3", false), ("till:4", true)] {
            let began = Instant::now();
            let generation = self.set_image(image).await?;
            while self.finished(generation, began).await?.is_none() {
                if has_edits && began.elapsed() >= EDIT_INTERVAL * edit_count {
                    edit_count += 1;
                    // The step is a prime, so the edits reach devices before, in and after their wave.
                    let device = edit_count as usize * 211 % self.setup.devices;
                    let path = format!("/api/v1/namespaces/default/configmaps/till.node.till-{device:03}");
                    self.client
                        .patch(&path, PatchType::Merge, &json!({"data": {"PRICE": edit_count.to_string()}}))
                        .await?;
                }
                sleep(POLL).await;
            }
            seconds.push(began.elapsed().as_secs_f64());
        }
        figure("a release without edits", format!("{:.0} s", seconds[0]));
        let ratio = seconds[1] / seconds[0];
        figure("a release with edits", format!("{:.0} s, {ratio:.2} times as long, {edit_count} edits", seconds[1]));
        Ok(())
    }

    /// Begins a release, and returns its generation.
    async fn set_image(&self, image: &str) -> anyhow::Result<i64> {
        let patch = json!({"spec": {"template": {"spec": {"containers": [{"name": "main", "image": image}]}}}});
        Ok(meta::generation(&self.client.patch(SET, PatchType::Strategic, &patch).await?))
    }

    /// Returns the status once a release has reached all healthy devices. Fails if it halts or takes too long.
    async fn finished(&self, generation: i64, began: Instant) -> anyhow::Result<Option<Status>> {
        let set = self.client.get(SET).await?;
        let status = Status::of(&set).unwrap_or_default();
        ensure!(
            status.phase != Phase::Halted && began.elapsed() < TIMEOUT,
            "{}: {}",
            status.phase.as_str(),
            status.message
        );
        let is_seen = set["status"]["observedGeneration"] == generation;
        Ok((is_seen && status.phase == Phase::Complete && status.updated >= self.healthy()).then_some(status))
    }

    async fn until(&self, what: &str, is_done: impl AsyncFn() -> anyhow::Result<bool>) -> anyhow::Result<()> {
        let began = Instant::now();
        while !is_done().await.unwrap_or(false) {
            ensure!(began.elapsed() < TIMEOUT, "waiting for {what} timed out");
            sleep(POLL).await;
        }
        Ok(())
    }

    fn report(&self, title: &str, began: Instant, used: Duration) -> anyhow::Result<()> {
        let (used, memory) = (cpu(self.control.id())?.saturating_sub(used), Resident::of(self.control.id())?.now);
        let (seconds, used) = (began.elapsed().as_secs_f64(), used.as_secs_f64());
        figure(title, format!("{seconds:.0} s; the control node used {used:.1} s and has {memory:.0} MB"));
        Ok(())
    }
}

fn daemon_set() -> Tree {
    let claim = json!({"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}});
    json!({"apiVersion": "apps/v1", "kind": "DaemonSet",
        "metadata": {"name": "till", "annotations": {"dhow.dev/waves": "true", "dhow.dev/waves-pause": "3s",
            "dhow.dev/waves-batch-size": "25"}},
        "spec": {"selector": {"matchLabels": {"app": "till"}}, "updateStrategy": {"rollingUpdate": {"maxUnavailable": "100%"}},
            "template": {
                "metadata": {"labels": {"app": "till"}, "annotations": {"dhow.dev/per-node": "configmap/till, volume/data"}},
                "spec": {
                    "containers": [{"name": "main", "image": "till:1", "volumeMounts": [{"name": "data", "mountPath": "/data"}],
                        "env": [{"name": "TILL", "valueFrom": {"configMapKeyRef": {"name": "till", "key": "TILL"}}}]}],
                    "volumes": [{"name": "data", "ephemeral": {"volumeClaimTemplate": claim}}]}}}})
}
