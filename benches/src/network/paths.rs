//! The paths from a client to an HTTP server that `links` compares, and the cluster that provides them.

use super::load::ClientPod;
use super::sidecars::{Proxy, Sidecars};
use super::{LOAD, NODES, Nodes, SERVER, host_port, node_ip};
use crate::cluster::post;
use crate::store::etcd::free_port;
use serde_json::{Value as Tree, json};

const SERVICES: &str = "/api/v1/namespaces/default/services";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Path {
    Same,
    Other,
    Tcp,
    Hyper,
    Nginx,
}

impl Path {
    /// Returns its name for `--only` and in the tables, and its description.
    pub(super) fn describe(self) -> (&'static str, &'static str) {
        match self {
            Self::Same => ("same", "the server is on the client's node"),
            Self::Other => ("other", "the server is on the other node, over Dhow's link: QUIC with mutual TLS"),
            Self::Tcp => ("tcp", "the client and server of `other`, over plain TCP to a host port: no proxy, no TLS"),
            Self::Hyper => ("hyper", "`tcp` with two hyper and rustls proxies in between: HTTP/2 with mutual TLS"),
            Self::Nginx => ("nginx", "`tcp` with two nginx proxies in between: kept HTTP/1.1 with mutual TLS"),
        }
    }

    pub(super) fn name(self) -> &'static str {
        self.describe().0
    }
}

#[derive(Clone, Copy)]
pub(super) enum Server {
    /// `samples/hello-http`, with instances that answer this many requests each.
    Hello { reuse: u32 },
    /// A program that closes each connection after one response.
    Closing,
}

/// The start of a path.
#[derive(Clone, Copy)]
pub(super) enum Entry {
    ClientPod,
    /// A program outside the cluster. It reaches Pods through node ports of the first node.
    Host,
}

/// Two nodes and a client Pod, with the servers of one case.
pub(super) struct Paths {
    pub(super) client: ClientPod,
    sidecars: Vec<(Path, Sidecars)>,
    /// The ports at which `Tcp`, `Hyper` and `Nginx` start. Pods may reach them.
    loopback: [u16; 3],
    /// The names and addresses of the server Pods, on the first and the second node.
    servers: Vec<(String, String)>,
    nodes: Nodes,
}

impl Paths {
    pub(super) async fn start() -> anyhow::Result<Self> {
        let loopback = [free_port()?, free_port()?, free_port()?];
        let nodes = Nodes::pair(&loopback)?;
        nodes.push(SERVER.0, SERVER.1)?;
        let client = ClientPod::start(&nodes).await?;
        Ok(Self { client, sidecars: Vec::new(), loopback, servers: Vec::new(), nodes })
    }

    /// Replaces the servers with one of this kind on each node.
    pub(super) async fn serve(&mut self, case: &str, server: Server) -> anyhow::Result<()> {
        self.sidecars.clear();
        for (name, _) in std::mem::take(&mut self.servers) {
            self.nodes.delete(&name).await?;
        }
        let ports = [json!({"containerPort": 8080}), host_port(self.loopback[0])];
        for (index, (node, port)) in NODES.into_iter().zip(ports).enumerate() {
            let mut container = json!({"name": "server", "image": SERVER.1, "ports": [port]});
            let annotations = match server {
                Server::Hello { reuse } => json!({"dhow.dev/http-reuse": reuse.to_string()}),
                Server::Closing => {
                    (container["image"], container["args"]) = (json!(LOAD.1), json!(["answer-once", "8080"]));
                    json!({})
                }
            };
            let name = format!("{case}-{index}");
            let ip = self.nodes.serve(&name, node, annotations, container).await?;
            self.servers.push((name, ip));
        }
        Ok(())
    }

    /// Sets up a path to the current servers and returns its address, which may not answer yet.
    pub(super) async fn open(&mut self, entry: Entry, path: Path) -> anyhow::Result<String> {
        let (pod, ip) = &self.servers[usize::from(path == Path::Other)];
        let name = format!("{pod}-{}", path.name());
        let [server, hyper, nginx] = self.loopback;
        let port = match (entry, path) {
            (Entry::Host, Path::Same | Path::Other) => {
                let spec = self.node_port(&name, pod).await?;
                return Ok(format!("{}:{}", node_ip(1), spec["ports"][0]["nodePort"]));
            }
            (_, Path::Same | Path::Other) => return Ok(format!("{ip}:8080")),
            (_, Path::Tcp) => server,
            (_, Path::Hyper | Path::Nginx) => {
                let (proxy, port) = if path == Path::Hyper { (Proxy::Hyper, hyper) } else { (Proxy::Nginx, nginx) };
                self.sidecars.push((path, Sidecars::start(proxy, port, server)?));
                port
            }
        };
        Ok(match entry {
            Entry::ClientPod => format!("host.dhow.internal:{port}"),
            Entry::Host => format!("127.0.0.1:{port}"),
        })
    }

    /// Returns the processes of both nodes, which run the client and the server, and of the path's proxies.
    pub(super) fn pids(&self, path: Path) -> Vec<u32> {
        let proxies = self.sidecars.iter().filter(|(of, _)| *of == path).flat_map(|(_, sidecars)| sidecars.pids());
        self.nodes.pids().into_iter().chain(proxies).collect()
    }

    /// Creates a Service for a Pod, and returns its `spec`.
    async fn node_port(&self, name: &str, pod: &str) -> anyhow::Result<Tree> {
        let service = json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
            "spec": {"type": "NodePort", "selector": {"app": pod}, "ports": [{"port": 80, "targetPort": 8080}]},
        });
        post(&self.nodes.client, SERVICES, &service).await?;
        Ok(self.nodes.client.get(&format!("{SERVICES}/{name}")).await?["spec"].take())
    }
}
