//! Starts the cluster and deploys its workload.

use anyhow::Context as _;
use std::time::{Duration, Instant};

use super::api::MEMBERS;
use super::checks::Cluster;
use super::fault::{AGENTS, SERVERS};
use super::{ledger, load, verdict};
use crate::cargo;

/// Long enough for a debug build on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(180);

pub(super) fn start(cluster: &mut Cluster) -> anyhow::Result<()> {
    let deadline = Instant::now() + START_TIMEOUT;
    let [first, others @ ..] = SERVERS;
    let url = format!("https://{}", first.api_address());
    let kubeconfig = cluster.testbed.machine(first).kubeconfig();
    let cli = |cluster: &mut Cluster, args: &[&str]| cluster.poll(deadline, |api| api.cli(&kubeconfig, args));

    cluster.testbed.machine(first).start(&["server", "--bind", &first.api_address()])?;
    for server in others {
        let token = cli(cluster, &["token", "create", "--control"])?;
        let args = ["server", "--bind", &server.api_address(), "--join", &url, "--token", token.trim()];
        cluster.testbed.machine(server).start(&args)?;
        cluster.wait_for_kubeconfig(server, deadline)?;
    }
    cluster.api.copy_credentials(&kubeconfig)?;
    cluster.poll(deadline, |api| verdict::members_are_healthy(&api.get(first, MEMBERS)?))?;

    let token = cli(cluster, &["token", "create", "--agent"])?;
    for agent in AGENTS {
        cluster.testbed.machine(agent).start(&["agent", "--server", &url, "--token", token.trim()])?;
    }
    let samples = cargo::root()?.join("samples");
    let sample = |name: &str| samples.join(name).display().to_string();
    cli(cluster, &["push", &sample("hello-http/hello-http.wasm"), "hello-http:1.0"])?;
    cli(cluster, &["apply", "-f", &sample("hello-http/hello-http.yaml")])?;
    cli(cluster, &["apply", "-f", &sample("workloads/cronjob.yaml")])?;
    cluster.wait_until_healthy(&AGENTS, deadline)?;
    load::write(&cluster.api, first, "ballast".to_owned()).context("creating the ballast")?;
    let guest = cargo::root()?.join("tests/guests/ledger.wasm").display().to_string();
    cli(cluster, &["push", &guest, ledger::IMAGE])?;
    ledger::deploy(&cluster.api).context("creating the ledger")?;
    cluster.poll(deadline, ledger::healthy_primary)?;
    cluster.wait_until_serving(deadline)
}
