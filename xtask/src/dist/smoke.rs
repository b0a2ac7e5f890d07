//! Runs the sample on each packed binary. Those for another architecture run under `qemu-user`.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::json;

use super::VERSION;
use super::binary::{Binary, Build, Variant};
use crate::cargo::check;
use crate::cluster::{Cluster, START_TIMEOUT};
use crate::demo;

/// Keeps the test independent of this machine's free disk space and ports.
const NODE_FLAGS: [&str; 3] =
    ["--eviction-hard=memory.available<1Mi", "--ingress-http-port=0", "--ingress-https-port=0"];

pub(super) fn is_control_node(build: Build) -> bool {
    build.variant == Variant::Full && build.arch.is_native()
}

/// Unpacks a binary's archive, joins it to a cluster as an agent, and requests a page from a Pod on it.
pub(super) fn test(archive: &Path, packed: &Binary, all: &[Binary], say: &impl Fn(&str)) -> anyhow::Result<()> {
    // The system's temporary directory may not allow execution.
    let scratch = tempfile::tempdir_in(archive.parent().context("the archive is in a folder")?)?;
    let (dir, build) = (scratch.path(), packed.build);
    check(Command::new("tar").arg("-xJf").arg(archive).arg("-C").arg(dir))?;
    let binary = Binary::inspect(&dir.join(build.name(VERSION)).join("dhow"), build.variant)?;
    binary.check_version()?;
    let control = std::iter::once(&binary).chain(all).find(|binary| is_control_node(binary.build));
    let control = control.context("no binary can run the control node")?;
    let flags = [&["--bind", "127.0.0.1:0"], &NODE_FLAGS[..]].concat();
    let cluster = Cluster::start(&control.path, &dir.join("server"), &flags, say)?;
    let dhow = binary.launcher()?;
    let agent = cluster.agent(&dhow, &dir.join("agent"))?;
    let mut agent = agent.args(["--name", "board", "--node-ip", "127.0.0.1"]).args(NODE_FLAGS);
    if build.variant == Variant::Full && !build.arch.is_native() {
        dhow.server(dir.join("emulated"), "127.0.0.1:0").start_within(START_TIMEOUT, say)?;
        // The compiler is a child process, which the kernel cannot start without a handler for the architecture.
        agent = agent.flag("--compile", "control-node");
    }
    let _agent = agent.start_within(START_TIMEOUT, say)?;

    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let container = json!({
        "name": "hello", "image": "hello-http:1.0", "ports": [{"containerPort": 8080, "hostPort": address.port()}],
        "readinessProbe": {"httpGet": {"port": 8080}, "periodSeconds": 1},
    });
    let labels = json!({"app": "hello"});
    let node = json!({"kubernetes.io/hostname": "board", "kubernetes.io/arch": build.arch.debian_name()});
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "hello"},
        "spec": {
            "selector": {"matchLabels": labels}, "progressDeadlineSeconds": 120,
            "template": {"metadata": {"labels": labels}, "spec": {"nodeSelector": node, "containers": [container]}},
        },
    });
    let manifest = dir.join("hello.json");
    fs::write(&manifest, deployment.to_string()).with_context(|| format!("writing `{}`", manifest.display()))?;
    cluster.client(&["push", "samples/hello-http/hello-http.wasm", "hello-http:1.0"])?;
    cluster.client(&["apply", "-f", &manifest.to_string_lossy()])?;
    cluster.client(&["rollout", "status", "deployment/hello"])?;
    let answer = demo::answer(address)?;
    ensure!(answer.contains("Hello from hello-"), "unexpected response from the agent's Pod: {answer}");
    Ok(())
}
