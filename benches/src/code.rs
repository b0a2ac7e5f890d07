//! Measures what the Go server in `benches/servers` costs a cluster before it runs optimized code: the time of a first
//! start, the compilers' processor time, and a device's traffic. Also compares code for three levels of the processor.
//!
//! Needs Go. `--agent-binary` gives the device a small agent.

use crate::cluster::{binary, dhow, post, root, start_node};
use crate::control::{Agent, Control, cpu};
use crate::runtime::median;
use crate::usage::until_compiled;
use crate::{figure, namespace};
use anyhow::{Context as _, ensure};
use dhow_api::{Tree, meta};
use dhow_testing::{Dhow, ON_FULL_DISKS, output};
use serde_json::json;
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const NODES: usize = 10;
const PODS: &str = "/api/v1/namespaces/default/pods";
const TIMEOUT: Duration = Duration::from_secs(1200);
/// Longer than a node's pause before it optimizes, and than a control node's before it compiles a pushed program.
const PAUSE: Duration = Duration::from_secs(4);
/// The port of the server on its node. The benchmark has a network of its own.
const PORT: u16 = 18080;

/// `only` names the cases to run: `nodes`, `device` or `processors`. All run if it is empty.
pub(crate) async fn measure(agent_binary: Option<&Path>, only: &[String]) -> anyhow::Result<()> {
    let program = std::env::current_exe()?.with_file_name("go-server.wasm");
    if !namespace::is_inside() {
        // The build may need the network.
        build(&program)?;
        let mut flags = Vec::from_iter(only.iter().map(|case| format!("--only={case}")));
        flags.extend(agent_binary.map(|path| format!("--agent-binary={}", path.display())));
        return namespace::run_inside_with("code", &flags);
    }
    figure("the program", format!("{:.1} MB", fs::metadata(&program)?.len() as f64 / 1e6));
    let dir = tempfile::tempdir()?;
    let wants = |case: &str| only.is_empty() || only.iter().any(|it| it == case);
    if wants("nodes") {
        ten_nodes(&program, dir.path()).await?;
    }
    if wants("device") {
        device(&program, dir.path(), agent_binary).await?;
    }
    if wants("processors") { processors(&program, dir.path()).await } else { Ok(()) }
}

fn build(to: &Path) -> anyhow::Result<()> {
    let project = tempfile::tempdir()?;
    for file in ["dhow.toml", "go.mod", "main.go"] {
        fs::copy(root().join("benches/servers/go").join(file), project.path().join(file))?;
    }
    let libraries = include_str!("../servers/go/libraries.go").replace("//go:build libraries", "");
    fs::write(project.path().join("libraries.go"), libraries)?;
    output(dhow()?.command().arg("build").current_dir(project.path()), "")?;
    fs::copy(project.path().join(".dhow/image/app.wasm"), to).map(drop).context("copying the program")
}

/// Deploys one release after the cluster has had time for it, and another right after its push.
async fn ten_nodes(program: &Path, dir: &Path) -> anyhow::Result<()> {
    let control = Control::start(dir)?;
    let names: Vec<String> = (0..NODES).map(|number| format!("node-{number}")).collect();
    let agents = names.iter().map(|name| Agent::start_with(&control, name, dir, &ON_FULL_DISKS));
    let agents = agents.collect::<anyhow::Result<Vec<_>>>()?;
    let pids: Vec<u32> = agents.iter().map(Agent::pid).chain([control.pid()]).collect();
    let settle = async || {
        sleep(PAUSE).await;
        until_compiled(&pids).await;
        sleep(PAUSE).await;
        until_compiled(&pids).await;
        pids.iter().map(|pid| children_cpu_s(*pid)).sum::<anyhow::Result<f64>>()
    };

    push(&control, program, 1)?;
    settle().await?;
    let mut seconds = Vec::new();
    let mut optimized = 0;
    for name in &names {
        let began = Instant::now();
        let pod = run(&control, name, 1, None).await?;
        seconds.push(began.elapsed().as_secs_f64());
        let pod = control.client()?.get(&pod).await?;
        optimized += usize::from(!pod.to_string().contains(dhow_health::code::CONDITION));
        // A node that compiles for itself must not slow the next one down.
        until_compiled(&pids).await;
    }
    let first = settle().await?;
    let start = median(&mut seconds);
    figure("a first start on a further node, median", format!("{start:.2} s; {optimized} of {NODES} optimized"));
    figure("compiling for ten nodes, deployed later", format!("{first:.1} s"));

    push(&control, program, 2)?;
    for name in &names {
        post(&control.client()?, PODS, &pod_of(name, 2, None)).await?;
    }
    for name in &names {
        until_ready(&control, &format!("{PODS}/{name}-2")).await?;
    }
    figure("compiling for ten nodes, deployed at once", format!("{:.1} s", settle().await? - first));
    Ok(())
}

/// Counts all traffic of a cluster with one device, which is nearly all in one direction.
async fn device(program: &Path, dir: &Path, agent_binary: Option<&Path>) -> anyhow::Result<()> {
    let control = Control::start(dir)?;
    let (binary, flags): (Dhow<'_>, &[&str]) = match agent_binary {
        Some(path) => (Dhow::new(path), &[]),
        None => (dhow()?, &["--compile", "control-node"]),
    };
    let _agent =
        start_node(&mut control.agent(&binary, &dir.join("device"), "device")?.args(flags).args(ON_FULL_DISKS))?;
    push(&control, program, 1)?;
    sleep(PAUSE).await;
    until_compiled(&[control.pid()]).await;
    sleep(PAUSE).await;
    // Loopback's packets are larger than those of a real link, and have fewer headers.
    output(Command::new("ip").args(["link", "set", "lo", "mtu", "1500", "gso_max_segs", "1"]), "")?;
    let before = loopback_bytes()?;
    post(&control.client()?, PODS, &pod_of("device", 1, None)).await?;
    let mut pods = control.client()?.watch(PODS);
    let ready = async { while !pods.next().await.into_object().is_some_and(|pod| is_ready(&pod)) {} };
    tokio::time::timeout(TIMEOUT, ready).await.context("the device's Pod did not become Ready")?;
    figure("a device's traffic for a new release", format!("{:.1} MB", (loopback_bytes()? - before) as f64 / 1e6));
    Ok(())
}

/// Runs the server's computation on a node whose cache has code for its own processor, and then for less capable ones.
async fn processors(program: &Path, dir: &Path) -> anyhow::Result<()> {
    let control = Control::start(dir)?;
    let mut agent = Agent::start_with(&control, "node", dir, &[&["--compile", "here"][..], &ON_FULL_DISKS].concat())?;
    push(&control, program, 1)?;
    run(&control, "node", 1, Some(PORT)).await?;
    sleep(PAUSE).await;
    until_compiled(&[agent.pid()]).await;
    let cache = agent.dir().join("compiled");
    let mut own = None;
    for target in ["host", "x86_64_v3", std::env::consts::ARCH] {
        control.dhow(&["delete", "pod", "node-1", "--now"])?;
        let replaced;
        (agent, replaced) = agent.around(&control, "node", async { Ok(replace_code(&cache, program, target)) }).await?;
        run(&control, "node", 1, Some(PORT)).await?;
        if replaced.is_err() || (target == "x86_64_v3" && !cfg!(target_arch = "x86_64")) {
            continue;
        }
        let mut rounds = Vec::new();
        for _ in 0..7 {
            let before = cpu(agent.pid())?;
            compute().await?;
            rounds.push(cpu(agent.pid())?.saturating_sub(before).as_secs_f64());
        }
        let seconds = median(&mut rounds);
        let ratio = seconds / *own.get_or_insert(seconds);
        figure(&format!("a computation, compiled for {target}"), format!("{seconds:.2} s, {ratio:.2} times"));
    }
    Ok(())
}

/// Replaces the only file of a node's cache. The third part of its name is its checksum.
fn replace_code(cache: &Path, program: &Path, target: &str) -> anyhow::Result<()> {
    let old = fs::read_dir(cache)?.next().context("the node has no code")??;
    let new = cache.with_file_name("code");
    let mut worker = Command::new(binary()?);
    worker.args(["compile-worker", "8000000000,600,600", target]);
    let compiled = worker.stdin(File::open(program)?).stdout(File::create(&new)?).output()?;
    ensure!(compiled.status.success(), "{}", String::from_utf8_lossy(&compiled.stderr));
    let name = old.file_name().to_string_lossy().into_owned();
    let checksum = name.split('.').nth(2).context("the file's name has no checksum")?;
    fs::remove_file(old.path())?;
    Ok(fs::rename(&new, cache.join(name.replace(checksum, &dhow_files::sha256(&new)?)))?)
}

async fn compute() -> anyhow::Result<()> {
    let began = Instant::now();
    loop {
        let mut answer = String::new();
        let asked = TcpStream::connect(("127.0.0.1", PORT)).and_then(|mut stream| {
            stream.write_all(b"GET /compute/1000 HTTP/1.0\r\n\r\n")?;
            stream.read_to_string(&mut answer)
        });
        if answer.ends_with("done\n") {
            return Ok(());
        }
        ensure!(began.elapsed() < Duration::from_secs(30), "the server does not answer: {asked:?} {answer}");
        sleep(Duration::from_millis(100)).await;
    }
}

/// Pushes the program with a custom section that makes it a new release.
fn push(control: &Control, program: &Path, release: u8) -> anyhow::Result<()> {
    let file: PathBuf = control.dir().join("release.wasm");
    fs::write(&file, [fs::read(program)?, vec![0, 3, 1, b'r', release]].concat())?;
    control.dhow(&["push", &file.to_string_lossy(), &format!("go:{release}")]).map(drop)
}

fn pod_of(node: &str, release: u8, host_port: Option<u16>) -> Tree {
    let ports = Vec::from_iter(host_port.map(|port| json!({"containerPort": 8080, "hostPort": port})));
    let env = json!([{"name": "LISTEN", "value": ":8080"}]);
    let container = json!({"name": "main", "image": format!("go:{release}"), "env": env, "ports": ports});
    let spec = json!({"nodeName": node, "containers": [container]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": format!("{node}-{release}")}, "spec": spec})
}

/// Starts a Pod, and returns its path once it is Ready.
async fn run(control: &Control, node: &str, release: u8, host_port: Option<u16>) -> anyhow::Result<String> {
    let path = format!("{PODS}/{node}-{release}");
    post(&control.client()?, PODS, &pod_of(node, release, host_port)).await?;
    until_ready(control, &path).await.map(|()| path)
}

async fn until_ready(control: &Control, path: &str) -> anyhow::Result<()> {
    let client = control.client()?;
    let began = Instant::now();
    loop {
        let pod = client.get(path).await?;
        if is_ready(&pod) {
            return Ok(());
        }
        ensure!(began.elapsed() < TIMEOUT, "`{path}` did not become Ready: {}", pod["status"]);
        sleep(Duration::from_millis(20)).await;
    }
}

fn is_ready(pod: &Tree) -> bool {
    meta::list(pod, "status.conditions").iter().any(|it| it["type"] == "Ready" && it["status"] == "True")
}

/// Returns the processor time of a node's children that have ended, which are its compilers.
fn children_cpu_s(pid: u32) -> anyhow::Result<f64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    // `cutime` and `cstime`, in hundredths of a second.
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace().skip(13).take(2);
    Ok(fields.map(str::parse::<f64>).sum::<Result<f64, _>>()? / 100.0)
}

/// Returns the bytes of the loopback's IP packets.
fn loopback_bytes() -> anyhow::Result<u64> {
    const ETHERNET_BYTES: u64 = 14;
    let text = fs::read_to_string("/proc/net/dev")?;
    let row = text.lines().find_map(|line| line.trim().strip_prefix("lo:")).context("no loopback")?;
    let cells = row.split_whitespace().take(2).map(str::parse).collect::<Result<Vec<u64>, _>>()?;
    Ok(cells[0] - cells[1] * ETHERNET_BYTES)
}
