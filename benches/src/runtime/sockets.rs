//! Measures the processor time of a small request to the servers in `benches/servers`, natively and through a NodePort.
//! A handler and an Ingress are measured too, for the comparison of two binaries.
//!
//! Needs `wrk`, Go, and Rust's target `wasm32-wasip2`.

mod busy;

use super::http::{COMPONENT, runs, wrk_with};
use super::ingress::free_port;
use super::median;
use crate::cluster::{binary, root, start_node};
use crate::control::cpu;
use crate::figure;
use crate::usage::until_compiled;
use anyhow::ensure;
use dhow_testing::{Dhow, Node, Process, output};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);

/// The server, the number of busy connections, and the number of idle ones.
const CASES: [(&str, u32, usize); 9] = [
    ("axum", 32, 0),
    ("axum", 1, 0),
    ("axum", 1, 1000),
    ("go", 16, 0),
    ("go-deployed", 16, 0),
    ("go", 1, 0),
    ("go", 1, 1000),
    ("handler", 32, 0),
    ("ingress", 32, 0),
];

const SERVER: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: NAME}
spec:
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME}, annotations: {dhow.dev/http-reuse: '128'}}
    spec:
      containers:
      - {name: app, image: 'IMAGE:1', ports: [{containerPort: 8080}], env: [{name: LISTEN, value: '0.0.0.0:8080'}]}
---
apiVersion: v1
kind: Service
metadata: {name: NAME}
spec: {type: NodePort, selector: {app: NAME}, ports: [{port: 80, targetPort: 8080}]}
";

const INGRESS: &str = "
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: handler}
spec: {defaultBackend: {service: {name: handler, port: {number: 80}}}}
";

/// One server on one side of the comparison.
struct Target {
    server: &'static str,
    side: &'static str,
    pid: u32,
    port: u16,
}

pub(crate) async fn measure(rounds: usize, seconds: u32, peer: Option<PathBuf>) -> anyhow::Result<()> {
    if !(runs("wrk", "--version") && runs("go", "version")) {
        println!("SKIPPED: socket servers need `wrk` and Go");
        return Ok(());
    }
    rlimit::increase_nofile_limit(u64::MAX)?;
    let (built, dir) = (binary()?.with_file_name("servers"), tempfile::tempdir()?);
    build(&built)?;
    let (mut targets, mut natives, mut nodes) = (Vec::new(), Vec::new(), Vec::new());
    for (server, program) in [("axum", "release/axum-server"), ("go", "go-server"), ("go-deployed", "go-server")] {
        let port = free_port()?;
        let process = Process::spawn(Command::new(built.join(program)).env("LISTEN", format!("127.0.0.1:{port}")))?;
        targets.push(Target { server, side: "native", pid: process.id(), port });
        natives.push(process);
    }
    for (side, binary) in [("Dhow", binary()?)].into_iter().chain(peer.map(|peer| ("the other binary", peer))) {
        let (node, ports) = deploy(&binary.canonicalize()?, &built, &dir.path().join(nodes.len().to_string())).await?;
        targets.extend(ports.into_iter().map(|(server, port)| Target { server, side, pid: node.id(), port }));
        nodes.push(node);
    }
    let mut costs = vec![vec![Vec::new(); targets.len()]; CASES.len()];
    for _ in 0..rounds {
        for ((server, busy, idle), costs) in CASES.iter().zip(&mut costs) {
            for (target, costs) in targets.iter().zip(costs).filter(|(target, _)| target.server == *server) {
                let _idle = (0..*idle).map(|_| connect(target.port)).collect::<anyhow::Result<Vec<_>>>()?;
                connect(target.port)?;
                let (before, began) = (cpu(target.pid)?, Instant::now());
                let requests = wrk_with(target.port, *busy, seconds)?.rate * began.elapsed().as_secs_f64();
                costs.push((cpu(target.pid)? - before).as_secs_f64() * 1e6 / requests);
            }
        }
    }
    for ((server, busy, idle), costs) in CASES.iter().zip(&mut costs) {
        let mut first = None;
        for (Target { side, .. }, costs) in targets.iter().zip(costs).filter(|(_, costs)| !costs.is_empty()) {
            let cost = median(costs);
            let ratio = first.map(|(side, first): (&str, f64)| format!(", {:.2} times {side}", cost / first));
            first.get_or_insert((side, cost));
            let name = format!("{server}, {busy} busy and {idle} idle, {side}");
            figure(&name, format!("{cost:.1} µs{}", ratio.unwrap_or_default()));
        }
    }
    busy::measure(&targets.iter().filter(|target| target.server == "go").collect::<Vec<_>>(), rounds)
}

/// Builds both native servers, and axum's component.
fn build(to: &Path) -> anyhow::Result<()> {
    for target in [None, Some("--target=wasm32-wasip2")] {
        let mut cargo = Command::new("cargo");
        cargo.args(["build", "--release", "--locked", "--target-dir"]).arg(to).args(target);
        output(cargo.env("RUSTFLAGS", "--cfg tokio_unstable").current_dir(root().join("benches/servers/axum")), "")?;
    }
    let mut go = Command::new("go");
    output(go.args(["build", "-o"]).arg(to.join("go-server")).current_dir(root().join("benches/servers/go")), "")?;
    Ok(())
}

/// Starts a cluster with all servers, and returns their ports.
async fn deploy(binary: &Path, built: &Path, dir: &Path) -> anyhow::Result<(Node, Vec<(&'static str, u16)>)> {
    let (project, ingress) = (dir.join("go"), free_port()?);
    std::fs::create_dir_all(&project)?;
    for file in ["dhow.toml", "go.mod", "main.go"] {
        std::fs::copy(root().join("benches/servers/go").join(file), project.join(file))?;
    }
    let up = Dhow::new(binary).up(dir.join("data"), "127.0.0.1:0").flag("--ingress-https-port", "0");
    let node = start_node(&mut up.flag("--ingress-http-port", ingress.to_string()))?;
    let dhow = |args: &[&str], input: &str| {
        output(Dhow::new(binary).client(dir.join("data/dhow.kubeconfig")).current_dir(&project).args(args), input)
    };
    dhow(&["build"], "")?;
    dhow(&["push", ".dhow/image/app.wasm", "go:1"], "")?;
    dhow(&["push", &built.join("wasm32-wasip2/release/axum-server.wasm").to_string_lossy(), "axum:1"], "")?;
    dhow(&["push", &root().join(COMPONENT).to_string_lossy(), "handler:1"], "")?;
    dhow(&["apply", "-f", "-"], INGRESS)?;
    let mut ports = vec![("ingress", ingress)];
    // `go-deployed` replaces another release. `axum` and `go` start when their optimized code exists.
    let steps =
        [("go-deployed", "axum"), ("go-deployed", "go"), ("axum", "axum"), ("go", "go"), ("handler", "handler")];
    for (name, image) in steps {
        dhow(&["apply", "-f", "-"], &SERVER.replace("NAME", name).replace("IMAGE", image))?;
        dhow(&["rollout", "status", &format!("deployment/{name}")], "")?;
        until_compiled(&[node.id()]).await;
        ports.push((
            name,
            dhow(&["get", "service", name, "-o", "jsonpath={.spec.ports[0].nodePort}"], "")?.trim().parse()?,
        ));
    }
    ports.dedup();
    Ok((node, ports))
}

/// Returns a connection on which a request has succeeded.
fn connect(port: u16) -> anyhow::Result<TcpStream> {
    let began = Instant::now();
    loop {
        match get(port, "/") {
            Err(_) if began.elapsed() < TIMEOUT => std::thread::sleep(Duration::from_millis(50)),
            result => return result,
        }
    }
}

fn get(port: u16, path: &str) -> anyhow::Result<TcpStream> {
    let (mut stream, mut response) = (TcpStream::connect(("127.0.0.1", port))?, [0; 1024]);
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: server\r\n\r\n").as_bytes())?;
    let len = stream.read(&mut response)?;
    ensure!(response.starts_with(b"HTTP/1.1 200"), "port {port}: {}", String::from_utf8_lossy(&response[..len]));
    Ok(stream)
}
