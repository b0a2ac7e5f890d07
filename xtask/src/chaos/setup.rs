//! Starts the cluster and deploys its workload.

use anyhow::Context as _;
use std::time::{Duration, Instant};

use super::api::MEMBERS;
use super::checks::Cluster;
use super::fault::{AGENTS, Host, SERVERS};
use super::{ledger, load, verdict};
use crate::cargo;

/// Long enough for a debug build on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(180);

/// `class` is the StorageClass of the ledger's claim.
pub(super) fn start(cluster: &mut Cluster, class: &str) -> anyhow::Result<()> {
    let deadline = Instant::now() + START_TIMEOUT;
    start_servers(cluster, deadline)?;
    start_agents(cluster, &AGENTS, deadline)?;
    let samples = cargo::root()?.join("samples");
    let sample = |name: &str| samples.join(name).display().to_string();
    cli(cluster, deadline, &["push", &sample("hello-http/hello-http.wasm"), "hello-http:1.0"])?;
    cli(cluster, deadline, &["apply", "-f", &sample("hello-http/hello-http.yaml")])?;
    cli(cluster, deadline, &["apply", "-f", &sample("workloads/cronjob.yaml")])?;
    cluster.wait_until_healthy(&AGENTS, deadline)?;
    load::write(&cluster.api, SERVERS[0], "ballast".to_owned()).context("creating the ballast")?;
    let guest = cargo::root()?.join("tests/guests/ledger.wasm").display().to_string();
    cli(cluster, deadline, &["push", &guest, ledger::IMAGE])?;
    ledger::deploy(&cluster.api, class).context("creating the ledger")?;
    cluster.poll(deadline, ledger::check_healthy)?;
    cluster.wait_until_serving(deadline)
}

/// Starts the first server, and lets the others join it.
pub(super) fn start_servers(cluster: &mut Cluster, deadline: Instant) -> anyhow::Result<()> {
    start_servers_with(cluster, &[], deadline)
}

pub(super) fn start_servers_with(cluster: &mut Cluster, flags: &[&str], deadline: Instant) -> anyhow::Result<()> {
    let [first, others @ ..] = SERVERS;
    cluster.testbed.machine(first).start(&[&["server", "--bind", &first.api_address()], flags].concat())?;
    for server in others {
        let token = cli(cluster, deadline, &["token", "create", "--control"])?;
        let args = ["server", "--bind", &server.api_address(), "--join", &join_url(), "--token", token.trim()];
        cluster.testbed.machine(server).start(&[&args, flags].concat())?;
        cluster.wait_for_kubeconfig(server, deadline)?;
    }
    cluster.api.copy_credentials(&cluster.testbed.machine(first).kubeconfig())?;
    cluster.poll(deadline, |api| verdict::members_are_healthy(&api.get(first, MEMBERS)?))
}

pub(super) fn start_agents(cluster: &mut Cluster, agents: &[Host], deadline: Instant) -> anyhow::Result<()> {
    let token = cli(cluster, deadline, &["token", "create", "--agent"])?;
    let args = ["agent", "--server", &join_url(), "--token", token.trim()];
    agents.iter().try_for_each(|agent| cluster.testbed.machine(*agent).start(&args))
}

fn cli(cluster: &mut Cluster, deadline: Instant, args: &[&str]) -> anyhow::Result<String> {
    let kubeconfig = cluster.testbed.machine(SERVERS[0]).kubeconfig();
    cluster.poll(deadline, |api| api.cli(&kubeconfig, args))
}

fn join_url() -> String {
    format!("https://{}", SERVERS[0].api_address())
}
