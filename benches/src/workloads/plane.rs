//! A Dhow or Kubernetes control plane with nodes simulated by `kwok`, which renews their Leases and reports their Pods
//! as running. Both control planes get the same nodes.

use crate::cluster::{Sum, post, resident_kib, until};
use crate::control::Control;
use crate::figure;
use crate::kubernetes::{Kubernetes, program};
use crate::store::{bench_dir, etcd};
use anyhow::Context as _;
use dhow_client::Client;
use dhow_testing::Process;
use serde_json::{Value as Tree, json};
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// How long one measurement may take.
pub(super) const TIMEOUT: Duration = Duration::from_secs(1800);
/// Requests at a time of those who create objects.
const CREATORS: usize = 32;
const ZONES: usize = 3;
/// How long nodes stand still at a time. They are at most 10 s from their last sign of life then, and count as lost after
/// 40 s.
const STILL_MAX: Duration = Duration::from_secs(15);
/// How long they may then give signs of life, before they stand still again.
const BREATH: Duration = Duration::from_secs(5);
/// The annotation by which `kwok` finds its nodes.
const MANAGED_BY: &str = "kwok.x-k8s.io/node";

/// What can be measured on this machine.
pub(super) enum Side {
    Dhow,
    Kubernetes { etcd: String, apiserver: String, scheduler: String, controllers: String },
}

impl Side {
    /// Ours, and the peer if its programs are there.
    pub(super) fn all() -> Vec<Self> {
        let peer = || {
            Some(Self::Kubernetes {
                etcd: etcd::program()?,
                apiserver: program("KUBE_APISERVER", "kube-apiserver")?,
                scheduler: program("KUBE_SCHEDULER", "kube-scheduler")?,
                controllers: program("KUBE_CONTROLLER_MANAGER", "kube-controller-manager")?,
            })
        };
        std::iter::once(Self::Dhow).chain(peer()).collect()
    }

    fn name(&self) -> &'static str {
        match self {
            Self::Dhow => "Dhow",
            Self::Kubernetes { .. } => "Kubernetes",
        }
    }

    async fn start(&self) -> anyhow::Result<Server> {
        Ok(match self {
            Self::Dhow => Server::Dhow(Control::start(&bench_dir()?)?),
            Self::Kubernetes { etcd, apiserver, scheduler, controllers } => {
                let mut server = Kubernetes::start(etcd, apiserver, "", &bench_dir()?).await?;
                server.control(scheduler, controllers)?;
                Server::Kubernetes(server)
            }
        })
    }
}

enum Server {
    Dhow(Control),
    Kubernetes(Kubernetes),
}

/// A control plane with its nodes.
pub(super) struct Plane {
    name: &'static str,
    /// They end before the control plane.
    simulators: Vec<Process>,
    pub(super) client: Client,
    server: Server,
}

impl Plane {
    /// Starts a control plane with groups of nodes, each with a simulator of its own.
    pub(super) async fn start(side: &Side, kwok: &str, groups: &[(&'static str, usize)]) -> anyhow::Result<Self> {
        let server = side.start().await?;
        let (client, kubeconfig) = match &server {
            Server::Dhow(control) => (control.client()?, control.kubeconfig()),
            Server::Kubernetes(peer) => (peer.client.clone(), peer.kubeconfig()),
        };
        let mut plane = Self { name: side.name(), simulators: Vec::new(), client, server };
        for (group, count) in groups {
            plane.simulators.push(simulator(kwok, &kubeconfig, group)?);
            plane.create(*count, "/api/v1/nodes", |number| node(group, number)).await?;
        }
        let nodes = groups.iter().map(|(_, count)| *count as u64).sum();
        plane.until("/api/v1/nodes", nodes, |node| u64::from(is_ready(node))).await?;
        Ok(plane)
    }

    /// Prints one figure.
    pub(super) fn tell(&self, what: &str, value: impl std::fmt::Display) {
        figure(&format!("{}: {what}", self.name), value);
    }

    /// Does something that needs nothing of the nodes while they stand still.
    pub(super) async fn while_paused<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            let still = Still::all(&self.simulators);
            if let Ok(done) = timeout(STILL_MAX, &mut work).await {
                return done;
            }
            drop(still);
            if let Ok(done) = timeout(BREATH, &mut work).await {
                return done;
            }
        }
    }

    /// Ends the simulator of the last group: its nodes are lost.
    pub(super) fn lose_last(&mut self) {
        self.simulators.pop();
    }

    /// Creates objects by their numbers, many at a time.
    pub(super) async fn create(
        &self,
        count: usize,
        path: &'static str,
        object: impl Fn(usize) -> Tree + Send + Sync + 'static,
    ) -> anyhow::Result<()> {
        let object = Arc::new(object);
        let mut creators = JoinSet::new();
        for first in 0..CREATORS {
            let (client, object) = (self.client.clone(), Arc::clone(&object));
            creators.spawn(async move {
                for number in (first..count).step_by(CREATORS) {
                    post(&client, path, &object(number)).await?;
                }
                anyhow::Ok(())
            });
        }
        while let Some(created) = creators.join_next().await {
            created??;
        }
        Ok(())
    }

    /// Looks at a list until its items add up to `wanted`.
    pub(super) async fn until(&self, path: &str, wanted: u64, count: impl Fn(&Tree) -> u64) -> anyhow::Result<()> {
        until(&self.client, path, Sum { wanted, patience: TIMEOUT }, count).await
    }

    /// Resident memory of each process, in KiB.
    pub(super) fn memory(&self) -> anyhow::Result<Vec<(&'static str, u64)>> {
        let pids: Vec<(&'static str, u32)> = match &self.server {
            Server::Dhow(control) => vec![("dhow server", control.pid())],
            Server::Kubernetes(peer) => peer.pids().collect(),
        };
        pids.into_iter().map(|(name, pid)| Ok((name, resident_kib(pid)?))).collect()
    }
}

/// Processes that stand still until this is dropped.
struct Still<'a>(&'a [Process]);

impl<'a> Still<'a> {
    fn all(processes: &'a [Process]) -> Self {
        signal(processes, libc::SIGSTOP);
        Self(processes)
    }
}

impl Drop for Still<'_> {
    fn drop(&mut self) {
        signal(self.0, libc::SIGCONT);
    }
}

fn signal(processes: &[Process], signal: i32) {
    for pid in processes.iter().filter_map(|process| i32::try_from(process.id()).ok()) {
        // SAFETY: kill(2) takes two integers; the process is our child and has not been reaped.
        unsafe { libc::kill(pid, signal) };
    }
}

fn simulator(kwok: &str, kubeconfig: &Path, group: &str) -> anyhow::Result<Process> {
    let kubeconfig = kubeconfig.to_str().context("the kubeconfig path is not valid UTF-8")?;
    let args = [
        format!("--kubeconfig={kubeconfig}"),
        "--manage-all-nodes=false".to_owned(),
        format!("--manage-nodes-with-annotation-selector={MANAGED_BY}={group}"),
        "--node-port=0".to_owned(),
        "--node-lease-duration-seconds=40".to_owned(),
    ];
    crate::kubernetes::spawn(kwok, &args)
}

pub(super) fn is_ready(object: &Tree) -> bool {
    let conditions = object["status"]["conditions"].as_array();
    conditions.into_iter().flatten().any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

/// A node as its simulator finds it.
pub(super) fn node(group: &str, number: usize) -> Tree {
    let name = format!("{group}-{number:05}");
    let resources = json!({"cpu": "16", "memory": "64Gi", "ephemeral-storage": "100Gi", "pods": "110"});
    json!({
        "apiVersion": "v1", "kind": "Node",
        "metadata": {
            "name": name, "annotations": {MANAGED_BY: group},
            "labels": {
                "kubernetes.io/hostname": name, "kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64",
                "topology.kubernetes.io/zone": format!("zone-{}", number % ZONES),
            },
        },
        "status": {"allocatable": resources, "capacity": resources},
    })
}
