//! `dhow connect`: runs a local proxy to the cluster's Services and Pods.
#![expect(clippy::disallowed_methods, reason = "a client's sockets belong to no node")]

use crate::kube::{Global, Session, items, name_of};
use crate::{output, signals};
use anyhow::{Context as _, ensure};
use dhow_cli_core::hosts::{Host, PodPort, endpoints};
use dhow_client::{ClientError, resource_path};
use dhow_proxy::{Dial, DialFuture, Refusal};
use dhow_tasks::boxed;
use serde_json::Value as Tree;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::net::TcpListener;

/// The bytes that wait on their way to the API server, and back.
const PIPE_BYTES: usize = 64 * 1024;

/// Where programs find it.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Listen on this loopback address
    #[arg(long, default_value = "127.0.0.1:1080", value_name = "IP:PORT")]
    bind: SocketAddr,
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    ensure!(
        args.bind.ip().is_loopback(),
        "`{}` is not a loopback address: the proxy does not authenticate its clients",
        args.bind
    );
    let session = Arc::new(global.session()?);
    let listener = TcpListener::bind(args.bind).await.with_context(|| format!("listening on {}", args.bind))?;
    let local = listener.local_addr().context("getting the local port")?;
    output::line(format!("Proxy to the cluster: http://{local} and socks5h://{local}"));
    output::line(format!("Try: curl --proxy http://{local} http://SERVICE/"));
    let dial = Arc::new(ByApi { session, turn: Arc::default() });
    tokio::select! {
        () = dhow_proxy::serve(listener, dial) => Ok(()),
        stopped = signals::stop_requested() => stopped.context("waiting for signals"),
    }
}

/// Reaches pods as `kubectl port-forward` does.
struct ByApi {
    session: Arc<Session>,
    /// The pods of a Service take turns.
    turn: Arc<AtomicUsize>,
}

impl Dial for ByApi {
    fn dial(&self, host: String, port: u16) -> DialFuture {
        let session = self.session.clone();
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        Box::pin(async move {
            let found = find(&session, &host, port).await.map_err(|err| match err {
                err if err.is(404) => Refusal::NotFound(host.clone()),
                err if err.is(403) => {
                    output::error(&anyhow::Error::new(err));
                    Refusal::Denied
                }
                err => {
                    output::error(&anyhow::Error::new(err).context(format!("resolving `{host}`")));
                    Refusal::Unreachable
                }
            })?;
            let mut found = found.ok_or(Refusal::NotFound(host))?;
            if found.is_empty() {
                return Err(Refusal::Refused);
            }
            let PodPort { namespace, pod, port } = found.swap_remove(turn % found.len());
            let path = format!("{}/portforward", resource_path("", "v1", "pods", Some(&namespace), Some(&pod)));
            let (near, far) = tokio::io::duplex(PIPE_BYTES);
            tokio::spawn(boxed(async move {
                if let Err(err) = session.client.forward(&path, port, far).await {
                    output::error(&anyhow::Error::new(err).context(format!("port {port} of pod `{pod}`")));
                }
            }));
            Ok(Box::new(near) as _)
        })
    }
}

/// The pods that answer for a port of a host; `None`: it is no host of the cluster.
async fn find(session: &Session, host: &str, port: u16) -> Result<Option<Vec<PodPort>>, ClientError> {
    match Host::parse(host, &session.namespace) {
        None => Ok(None),
        Some(Host::Service { namespace, name }) => {
            let path = resource_path("", "v1", "services", Some(&namespace), Some(&name));
            let service = session.client.get(&path).await?;
            Ok(Some(of_service(session, &service, port).await?))
        }
        Some(Host::Address(ip)) => at_address(session, ip, port).await,
    }
}

async fn of_service(session: &Session, service: &Tree, port: u16) -> Result<Vec<PodPort>, ClientError> {
    let namespace = service["metadata"]["namespace"].as_str();
    let slices = resource_path("discovery.k8s.io", "v1", "endpointslices", namespace, None);
    let selector = format!("?labelSelector=kubernetes.io/service-name%3D{}", name_of(service));
    let slices = session.client.get(&(slices + &selector)).await?;
    Ok(endpoints(service, items(&slices), port))
}

async fn at_address(session: &Session, ip: IpAddr, port: u16) -> Result<Option<Vec<PodPort>>, ClientError> {
    // Only a pod's first address can be asked for.
    let selector = if ip.is_ipv4() { format!("?fieldSelector=status.podIP%3D{ip}") } else { String::new() };
    let pods = session.client.get(&format!("/api/v1/pods{selector}")).await?;
    let ip = ip.to_string();
    let has_ip = |pod: &Tree| pod["status"]["podIPs"].as_array().into_iter().flatten().any(|own| own["ip"] == *ip);
    // Pods that have ended keep their address in their status.
    let lives = |pod: &Tree| !matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
    if let Some(pod) = items(&pods).iter().find(|pod| has_ip(pod) && lives(pod)) {
        let namespace = pod["metadata"]["namespace"].as_str().unwrap_or_default().to_owned();
        return Ok(Some(vec![PodPort { namespace, pod: name_of(pod).to_owned(), port }]));
    }
    let services = session.client.get("/api/v1/services").await?;
    let has_ip = |service: &Tree| service["spec"]["clusterIPs"].as_array().into_iter().flatten().any(|own| *own == *ip);
    match items(&services).iter().find(|service| has_ip(service)) {
        Some(service) => Ok(Some(of_service(session, service, port).await?)),
        None => Ok(None),
    }
}
