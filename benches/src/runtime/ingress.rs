//! Measures requests per second and p99 latency of a hello handler through an Ingress. It alternates with nginx and
//! Traefik in front of the same Pods, and with no proxy.
//!
//! Needs `wrk`, `nginx` and `traefik` (or `TRAEFIK`), and reports if one is missing.

use super::http::{Load, deploy, runs, wrk};
use super::median;
use crate::cluster::{Cluster, post};
use crate::figure;
use dhow_testing::Process;
use serde_json::json;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Each way is measured this often, in turns, so that a drift of the machine's speed hits all.
const ROUNDS: usize = 5;
/// When waiting for a port is given up.
const TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) async fn measure(seconds: u32) -> anyhow::Result<()> {
    if !runs("wrk", "--version") {
        println!("SKIPPED: an Ingress needs `wrk`");
        return Ok(());
    }
    let port = free_port()?;
    let cluster = Cluster::start_with(&["--ingress-http-port", &port.to_string(), "--ingress-https-port", "0"])?;
    cluster.dhow(&["push", super::http::COMPONENT, "hello-http:1.0"])?;
    let direct = deploy(&cluster, "warm", json!({"dhow.dev/http-reuse": "128"})).await?;
    let backend = json!({"service": {"name": "warm", "port": {"number": 80}}});
    let ingress = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "warm"},
        "spec": {"defaultBackend": backend},
    });
    post(&cluster.client()?, "/apis/networking.k8s.io/v1/namespaces/default/ingresses", &ingress).await?;
    answering(port)?;
    let dir = tempfile::tempdir()?;
    let traefik = std::env::var("TRAEFIK").unwrap_or_else(|_| "traefik".to_owned());
    let mut peers = Vec::new();
    match runs("nginx", "-v") {
        true => peers.push(("nginx", nginx(dir.path(), direct)?)),
        false => println!("SKIPPED: the comparison with nginx: install `nginx`"),
    }
    match runs(&traefik, "version") {
        true => peers.push(("Traefik", traefik_before(&traefik, dir.path(), direct)?)),
        false => println!("SKIPPED: the comparison with Traefik: install `traefik`, or set TRAEFIK"),
    }
    let mut ways = vec![("an Ingress", port), ("a NodePort, without a proxy", direct)];
    ways.extend(peers.iter().map(|(name, peer)| (*name, peer.port)));
    let mut turns = vec![(Vec::new(), Vec::new()); ways.len()];
    for _ in 0..ROUNDS {
        for ((_, port), turns) in ways.iter().zip(&mut turns) {
            let Load { rate, p99_ms } = wrk(*port, seconds)?;
            turns.extend([(rate, p99_ms)]);
        }
    }
    let loads: Vec<Load> =
        turns.iter_mut().map(|(rates, p99s)| Load { rate: median(rates), p99_ms: median(p99s) }).collect();
    for ((name, _), Load { rate, p99_ms }) in ways.iter().zip(&loads) {
        let peers = ways[2..].iter().zip(&loads[2..]).filter(|((peer, _), _)| peer != name);
        let ratios: String = peers.map(|((peer, _), than)| format!(", {:.2} times {peer}", rate / than.rate)).collect();
        figure(&format!("hello through {name}"), format!("{rate:.0} requests/s{ratios}; p99 {p99_ms:.2} ms"));
    }
    Ok(())
}

pub(super) fn free_port() -> anyhow::Result<u16> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}

fn answering(port: u16) -> anyhow::Result<()> {
    let start = Instant::now();
    while TcpStream::connect(("127.0.0.1", port)).is_err() {
        anyhow::ensure!(start.elapsed() < TIMEOUT, "nothing is listening on port {port}");
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

/// Another proxy.
struct Peer {
    _process: Process,
    port: u16,
}

impl Peer {
    fn start(command: &mut Command, port: u16) -> anyhow::Result<Self> {
        // After SIGKILL, the workers of nginx would keep running.
        let peer = Self { _process: Process::spawn(command.stdout(Stdio::null()))?.ending_with(libc::SIGTERM), port };
        answering(port)?;
        Ok(peer)
    }
}

/// An nginx with the settings that its manual gives for a proxy that keeps its connections.
fn nginx(dir: &Path, upstream: u16) -> anyhow::Result<Peer> {
    let port = free_port()?;
    let config = format!(
        "worker_processes auto; pid nginx.pid; error_log stderr crit; daemon off;
        events {{ worker_connections 4096; }}
        http {{
            access_log off;
            client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi;
            scgi_temp_path scgi;
            keepalive_requests 1000000;
            upstream pods {{ server 127.0.0.1:{upstream}; keepalive 64; keepalive_requests 1000000; }}
            server {{
                listen 127.0.0.1:{port};
                location / {{
                    proxy_pass http://pods;
                    proxy_http_version 1.1;
                    proxy_set_header Connection \"\";
                    proxy_set_header Host $host;
                    proxy_set_header X-Real-IP $remote_addr;
                    proxy_set_header X-Forwarded-For $remote_addr;
                    proxy_set_header X-Forwarded-Host $http_host;
                    proxy_set_header X-Forwarded-Proto $scheme;
                }}
            }}
        }}"
    );
    let file = dir.join("nginx.conf");
    std::fs::write(&file, config)?;
    let mut command = Command::new("nginx");
    command.args(["-e", "stderr", "-p"]).arg(dir).arg("-c").arg(file);
    Peer::start(&mut command, port)
}

/// A Traefik with its default settings, which calls nobody else.
fn traefik_before(program: &str, dir: &Path, upstream: u16) -> anyhow::Result<Peer> {
    let port = free_port()?;
    let servers = json!([{"url": format!("http://127.0.0.1:{upstream}")}]);
    let routes = json!({"http": {
        "routers": {"all": {"rule": "PathPrefix(`/`)", "service": "pods"}},
        "services": {"pods": {"loadBalancer": {"servers": servers}}},
    }});
    let file = dir.join("traefik.yaml");
    std::fs::write(&file, routes.to_string())?;
    let mut command = Command::new(program);
    command
        .arg(format!("--entrypoints.web.address=127.0.0.1:{port}"))
        .arg(format!("--providers.file.filename={}", file.display()))
        .args(["--global.checknewversion=false", "--global.sendanonymoususage=false", "--log.level=ERROR"]);
    Peer::start(&mut command, port)
}
