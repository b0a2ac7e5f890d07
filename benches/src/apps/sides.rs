//! The systems that `apps` compares, and the deployment of the applications on each.

use crate::cluster::{Sum, post, until};
use crate::control::Control;
use crate::kubernetes::{Kubernetes, program, spawn};
use crate::network::{node_ip, up};
use crate::programs::{self, Program};
use crate::store::etcd;
use crate::usage::until_compiled;
use anyhow::{Context as _, ensure};
use dhow_client::Client;
use dhow_testing::Process;
use serde_json::json;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const SERVICES: &str = "/api/v1/namespaces/default/services";
const PODS: &str = "/api/v1/namespaces/default/pods";
/// The longest wait for all Pods. It includes the compilation of their programs.
const TIMEOUT: Duration = Duration::from_secs(900);

pub(super) struct Side {
    system: System,
    /// The address of each application. Empty if the side runs none.
    addresses: Vec<SocketAddr>,
    dir: tempfile::TempDir,
}

enum System {
    Dhow(Control),
    Wasmtime { program: String, servers: Vec<Process> },
    Kubernetes(Box<Kubernetes>),
}

impl Side {
    /// Starts Dhow and the peers that are installed, without applications.
    pub(super) async fn start_all() -> anyhow::Result<Vec<Self>> {
        let side = |system, dir| Self { system, addresses: Vec::new(), dir };
        let dir = tempfile::tempdir()?;
        let dhow = up(dir.path(), &[])?;
        let mut sides = vec![side(System::Dhow(dhow), dir)];
        match program("WASMTIME", "wasmtime") {
            Some(program) => sides.push(side(System::Wasmtime { program, servers: Vec::new() }, tempfile::tempdir()?)),
            None => println!("SKIPPED: the comparison with `wasmtime serve`: install wasmtime 48, or set WASMTIME"),
        }
        match [
            etcd::program(),
            program("KUBE_APISERVER", "kube-apiserver"),
            program("KUBE_SCHEDULER", "kube-scheduler"),
            program("KUBE_CONTROLLER_MANAGER", "kube-controller-manager"),
        ] {
            [Some(etcd), Some(apiserver), Some(scheduler), Some(controllers)] => {
                let dir = tempfile::tempdir()?;
                let mut plane = Kubernetes::start(&etcd, &apiserver, "", dir.path()).await?;
                plane.control(&scheduler, &controllers)?;
                sides.push(side(System::Kubernetes(Box::new(plane)), dir));
            }
            _ => println!(
                "SKIPPED: the comparison with Kubernetes: install `etcd`, `kube-apiserver`, `kube-scheduler` and \
                 `kube-controller-manager`"
            ),
        }
        Ok(sides)
    }

    pub(super) fn name(&self) -> &'static str {
        match self.system {
            System::Dhow(_) => "Dhow",
            System::Wasmtime { .. } => "wasmtime serve",
            System::Kubernetes(_) => "Kubernetes",
        }
    }

    pub(super) fn description(&self) -> &'static str {
        match self.system {
            System::Dhow(_) => "`dhow up`, with a Deployment and a NodePort Service for each application",
            System::Wasmtime { .. } => "a process for each application, from precompiled code; no orchestration",
            System::Kubernetes(_) => {
                "a lower bound: only etcd, API server, scheduler and controllers, with the same objects. There is no \
                 kubelet, runtime or proxy, so the Pods stay Pending"
            }
        }
    }

    pub(super) fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    pub(super) fn serves(&self) -> bool {
        !self.addresses.is_empty()
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        match &self.system {
            // Its children are short-lived, and `deploy` waits until it has none.
            System::Dhow(control) => vec![control.pid()],
            System::Wasmtime { servers, .. } => servers.iter().map(|server| server.id()).collect(),
            System::Kubernetes(plane) => plane.pids().map(|(_, pid)| pid).chain(plane.etcd_pids()).collect(),
        }
    }

    pub(super) async fn deploy(&mut self, apps: &[Program]) -> anyhow::Result<()> {
        let all = Sum { wanted: apps.len() as u64, patience: TIMEOUT };
        match &mut self.system {
            System::Dhow(control) => {
                programs::push(&control.kubeconfig(), apps.len())?;
                let client = control.client()?;
                let ports = create_objects(&client, apps.len()).await?;
                self.addresses = ports.into_iter().map(|port| (node_ip(1), port).into()).collect();
                until(&client, DEPLOYMENTS, all, |one| one["status"]["readyReplicas"].as_u64().unwrap_or(0)).await?;
                until_compiled(&[control.pid()]).await;
            }
            System::Wasmtime { program, servers } => {
                for (number, app) in apps.iter().enumerate() {
                    let (server, address) = serve(program, app, &self.dir.path().join(number.to_string()))?;
                    servers.push(server);
                    self.addresses.push(address);
                }
            }
            System::Kubernetes(plane) => {
                create_objects(&plane.client, apps.len()).await?;
                until(&plane.client, PODS, all, |_| 1).await?;
            }
        }
        Ok(())
    }
}

/// Creates a Deployment and a Service for each application, and returns their node ports.
async fn create_objects(client: &Client, count: usize) -> anyhow::Result<Vec<u16>> {
    let mut ports = Vec::new();
    for number in 0..count {
        let name = format!("app-{number}");
        let labels = json!({"app": name});
        let container = json!({"name": "app", "image": programs::image(number), "ports": [{"containerPort": 8080}]});
        let deployment = json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
            "spec": {
                "selector": {"matchLabels": labels},
                "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
            },
        });
        post(client, DEPLOYMENTS, &deployment).await?;
        let service = json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
            "spec": {"type": "NodePort", "selector": labels, "ports": [{"port": 80, "targetPort": 8080}]},
        });
        post(client, SERVICES, &service).await?;
        let service = client.get(&format!("{SERVICES}/{name}")).await?;
        let port = service["spec"]["ports"][0]["nodePort"].as_u64().context("the Service has no node port")?;
        ports.push(u16::try_from(port)?);
    }
    Ok(ports)
}

/// Starts `wasmtime serve` for one application. It is compiled beforehand, so that the compiler's memory is not counted.
fn serve(wasmtime: &str, app: &Program, stem: &Path) -> anyhow::Result<(Process, SocketAddr)> {
    let (wasm, code) = (stem.with_extension("wasm"), stem.with_extension("cwasm"));
    std::fs::write(&wasm, &app.wasm)?;
    let status = Command::new(wasmtime).arg("compile").arg(&wasm).arg("-o").arg(&code).status()?;
    ensure!(status.success(), "`{wasmtime} compile` ended with {status}");
    let address = TcpListener::bind((node_ip(2), 0))?.local_addr()?;
    let args = ["serve", "-Scli", "--allow-precompiled", &format!("--addr={address}"), &code.to_string_lossy()];
    Ok((spawn(wasmtime, &args.map(str::to_owned))?, address))
}
