//! Polls the cluster until it is in an expected state.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::api::{Api, CONFIG_MAPS, DEPLOYMENT, JOBS, MEMBERS, NODES, PODS};
use super::fault::{AGENTS, Host, SERVERS};
use super::testbed::Testbed;
use super::{load, verdict};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The node port in `samples/hello-http/hello-http.yaml`.
const NODE_PORT: u16 = 30080;

/// A running cluster and its client.
pub struct Cluster {
    pub testbed: Testbed,
    pub api: Api,
    /// Makes the names of the checks' objects unique.
    serial: u32,
}

/// The hosts that a new Pod's check involves.
pub struct Probe<'a> {
    /// The servers that take the requests, in turn.
    pub servers: &'a [Host],
    /// The agents that each get a Pod.
    pub agents: &'a [Host],
}

impl Cluster {
    pub fn new(testbed: Testbed, api: Api) -> Self {
        Self { testbed, api, serial: 0 }
    }

    /// Repeats an attempt until it succeeds, the deadline passes or a process exits.
    pub fn poll<T>(
        &mut self,
        deadline: Instant,
        mut attempt: impl FnMut(&Api) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        loop {
            self.testbed.tend()?;
            match attempt(&self.api) {
                Err(_) if Instant::now() < deadline => std::thread::sleep(POLL_INTERVAL),
                result => return result,
            }
        }
    }

    /// Sleeps, but fails as soon as a process exits.
    pub(super) fn idle_until(&mut self, end: Instant) -> anyhow::Result<()> {
        while let Some(rest) = end.checked_duration_since(Instant::now()) {
            self.testbed.tend()?;
            std::thread::sleep(rest.min(POLL_INTERVAL));
        }
        Ok(())
    }

    /// Waits until all members are healthy and take writes, all Nodes are Ready, and these agents run new Pods.
    pub fn wait_until_healthy(&mut self, agents: &[Host], deadline: Instant) -> anyhow::Result<()> {
        let mut attempts = 0..;
        let serial = self.next_serial();
        self.poll(deadline, |api| {
            for server in SERVERS {
                verdict::members_are_healthy(&api.get(server, MEMBERS)?).with_context(|| format!("asking {server}"))?;
                load::write(api, server, format!("check-{serial}-{}", attempts.next().unwrap_or(0)))?;
            }
            verdict::nodes_are_ready(&api.get(SERVERS[0], NODES)?)
        })?;
        self.run_pods(&Probe { servers: &SERVERS, agents }, deadline).map(drop)
    }

    /// Runs a new Pod on each agent, and returns how long each took from the first attempt to create it.
    pub fn run_pods(&mut self, probe: &Probe, deadline: Instant) -> anyhow::Result<BTreeMap<Host, Duration>> {
        let (started, serial) = (Instant::now(), self.next_serial());
        let path = format!("{PODS}?labelSelector=probe%3D{serial}");
        let mut servers = probe.servers.iter().copied().cycle();
        let mut next_server = || servers.next().expect("a probe has a server");
        let mut times = BTreeMap::new();
        let outcome = self.poll(deadline, |api| {
            let server = next_server();
            let pods = api.get(server, &path)?;
            let mut waiting = Vec::new();
            for &agent in probe.agents {
                let name = format!("probe-{serial}-{agent}");
                let phase = match verdict::item(&pods, &name) {
                    Some(pod) => pod["status"]["phase"].as_str().unwrap_or("Pending"),
                    None => api.send(server, "POST", PODS, Some(&pod(&name, serial, agent))).map(|_| "new")?,
                };
                if phase == "Running" {
                    times.entry(agent).or_insert_with(|| started.elapsed());
                } else {
                    waiting.push(format!("`{name}` is {phase}"));
                }
            }
            ensure!(waiting.is_empty(), "{}", waiting.join(", "));
            Ok(())
        });
        // Pods that stay behind do not affect later checks.
        let _deleted = self.api.send(next_server(), "DELETE", &path, None);
        outcome.map(|()| times)
    }

    /// Waits until the Deployment is available, and its Service answers on every agent.
    pub(super) fn wait_until_serving(&mut self, deadline: Instant) -> anyhow::Result<()> {
        self.poll(deadline, |api| {
            verdict::deployment_is_available(&api.get(SERVERS[0], DEPLOYMENT)?)?;
            AGENTS.iter().try_for_each(|agent| api.fetch(&format!("http://{}:{NODE_PORT}/", agent.ip())).map(drop))
        })
    }

    pub(super) fn wait_for_new_job(&mut self, earlier: &Value, deadline: Instant) -> anyhow::Result<()> {
        self.poll(deadline, |api| verdict::new_job_has_succeeded(&api.get(SERVERS[0], JOBS)?, earlier))
    }

    pub fn wait_for_kubeconfig(&mut self, server: Host, deadline: Instant) -> anyhow::Result<()> {
        let kubeconfig = self.testbed.machine(server).kubeconfig();
        let listed = self.poll(deadline, |api| api.cli(&kubeconfig, &["get", "nodes"]));
        listed.map(drop).with_context(|| format!("using the kubeconfig of {server}"))
    }

    /// Judges the server's first response, because a read must reflect all acknowledged writes.
    pub(super) fn check_writes(&mut self, server: Host, written: &[String], deadline: Instant) -> anyhow::Result<()> {
        let stored = self.poll(deadline, |api| api.get(server, CONFIG_MAPS)).context("verifying the writes")?;
        let lost = verdict::lost_writes(&stored, written);
        ensure!(lost.is_empty(), "{server} has lost {} acknowledged writes: {:.200}", lost.len(), lost.join(", "));
        Ok(())
    }

    fn next_serial(&mut self) -> u32 {
        self.serial += 1;
        self.serial
    }
}

/// Uses a node selector instead of `nodeName`, so that the check covers the scheduler.
fn pod(name: &str, serial: u32, agent: Host) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"probe": serial.to_string()}},
        "spec": {
            "nodeSelector": {"kubernetes.io/hostname": agent.to_string()},
            "terminationGracePeriodSeconds": 1,
            "containers": [{"name": "hello", "image": "hello-http:1.0", "ports": [{"containerPort": 8080}]}],
        },
    })
}
