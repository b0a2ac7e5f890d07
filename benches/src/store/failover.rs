//! Measures the time from the leader's SIGKILL to the next accepted write, with three control node processes.

use crate::cluster::{dhow, run_client, start_node};
use crate::figure;
use anyhow::bail;
use dhow_client::{Client, Config};
use dhow_testing::Node;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long anything may take.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Between two attempts to write.
const RETRY: Duration = Duration::from_millis(5);

struct Member {
    process: Node,
    dir: PathBuf,
    url: String,
}

impl Member {
    fn start(dir: &Path, bind: &str, more: &[&str]) -> anyhow::Result<Self> {
        let process = start_node(&mut dhow()?.server(dir, bind).args(more))?;
        Ok(Self { url: process.ready().to_owned(), process, dir: dir.to_owned() })
    }

    fn client(&self) -> anyhow::Result<Client> {
        let mut config = Config::from_kubeconfig(&self.dir.join("dhow.kubeconfig"))?;
        // This member alone: the measurement itself tries the others.
        config.others.clear();
        Ok(Client::new(config)?)
    }
}

pub(crate) async fn measure(kills: usize, parent: &Path) -> anyhow::Result<()> {
    let dir = tempfile::tempdir_in(parent)?;
    let mut members = vec![Member::start(&dir.path().join("m0"), "127.0.0.1:0", &["--name", "m0"])?];
    for name in ["m1", "m2"] {
        let token = run_client(&members[0].dir.join("dhow.kubeconfig"), &["token", "create"])?;
        let more = ["--name", name, "--join", &members[0].url, "--token", &token];
        let member = Member::start(&dir.path().join(name), "127.0.0.1:0", &more)?;
        members.push(member);
    }
    let mut times = Vec::new();
    for kill in 0..kills {
        let leader = settled_leader(&members).await?;
        members[leader].process.end();
        let begun = Instant::now();
        accepted(&members, leader, kill).await?;
        times.push(begun.elapsed());
        let bind = members[leader].url.trim_start_matches("https://").to_owned();
        let dir = members[leader].dir.clone();
        members[leader] = Member::start(&dir, &bind, &[])?;
    }
    times.sort_unstable();
    let at = |share: f64| times[((times.len() as f64 * share) as usize).min(times.len() - 1)].as_secs_f64();
    figure(
        &format!("SIGKILL of the leader of three to a write accepted, {kills} kills"),
        format!("p50 {:.2} s   p99 {:.2} s   longest {:.2} s", at(0.5), at(0.99), at(1.0)),
    );
    Ok(())
}

/// Waits until all three vote and none lags, and tells which one leads.
async fn settled_leader(members: &[Member]) -> anyhow::Result<usize> {
    let begun = Instant::now();
    let client = members[0].client()?;
    loop {
        if begun.elapsed() > TIMEOUT {
            bail!("the members did not converge");
        }
        if let Ok(answer) = client.get("/dhow/v1/members").await {
            let list: Vec<_> = answer["members"].as_array().into_iter().flatten().collect();
            let votes = list.iter().filter(|m| m["role"] == "leader" || m["role"] == "voter").count();
            let calm = list.iter().all(|m| m["reachable"] == true && m["lag"].as_u64().is_some_and(|lag| lag < 10));
            let leads = list.iter().find(|m| m["role"] == "leader").and_then(|m| m["address"].as_str());
            let found = leads.and_then(|address| members.iter().position(|member| member.url == address));
            if let Some(found) = found.filter(|_| votes == members.len() && calm) {
                return Ok(found);
            }
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Tries to write through the members that are left, in turns, until one accepts.
async fn accepted(members: &[Member], dead: usize, number: usize) -> anyhow::Result<()> {
    let left: Vec<Client> = members
        .iter()
        .enumerate()
        .filter(|(n, _)| *n != dead)
        .map(|(_, member)| member.client())
        .collect::<anyhow::Result<_>>()?;
    let begun = Instant::now();
    for attempt in 0.. {
        let tree = serde_json::json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("kill-{number}-{attempt}")},
        });
        let created = left[attempt % left.len()].create("/api/v1/namespaces/default/configmaps", &tree);
        match tokio::time::timeout(Duration::from_millis(500), created).await {
            Ok(Ok(_)) => return Ok(()),
            _ if begun.elapsed() > TIMEOUT => bail!("writes are no longer accepted"),
            _ => tokio::time::sleep(RETRY).await,
        }
    }
    Ok(())
}
