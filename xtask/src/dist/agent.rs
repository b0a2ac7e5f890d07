//! Builds the agent without a compiler for AArch64, and tests it under `qemu-user`.

use super::pack::{Entry, gzip, tar};
use super::{DEFAULTS, UNITS, VERSION};
use crate::cargo::{self, check};
use crate::cluster::Cluster;
use crate::demo;
use anyhow::{Context as _, ensure};
use serde_json::json;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

const TARGET: &str = "aarch64-unknown-linux-gnu";
const LINKER: &str = "aarch64-linux-gnu-gcc";
const EMULATOR: &str = "qemu-aarch64";
/// The directory of the target's shared libraries on Debian and Ubuntu. `QEMU_LD_PREFIX` overrides it.
const LIBRARIES: &str = "/usr/aarch64-linux-gnu";
/// The address space of the emulated process: half of what a kernel with 39-bit addresses allows, as on many boards.
const ADDRESS_SPACE: &str = "256G";
const IS_NATIVE: bool = cfg!(target_arch = "aarch64");
/// Keeps the test independent of the free disk space of this machine.
const NO_EVICTION: [&str; 2] = ["--eviction-hard", "memory.available<1Mi"];

/// Fails if a tool is missing, so that this is reported before the long builds.
pub(super) fn check_tools() -> anyhow::Result<()> {
    if IS_NATIVE {
        return Ok(());
    }
    let runs = |tool| Command::new(tool).arg("--version").output().is_ok();
    let libraries = Command::new("rustc").args(["--print", "target-libdir", "--target", TARGET]).output();
    let libraries = libraries.context("running `rustc`")?.stdout;
    ensure!(
        runs(LINKER) && runs(EMULATOR) && Path::new(String::from_utf8_lossy(&libraries).trim()).is_dir(),
        "the agent for AArch64 needs `{LINKER}`, `{EMULATOR}` and the Rust target `{TARGET}`\n\
         hint: apt-get install gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user && rustup target add {TARGET}\n\
         hint: `--only packages` builds everything else"
    );
    Ok(())
}

/// Builds the agent, and returns its path.
pub(super) fn build() -> anyhow::Result<PathBuf> {
    let mut command = cargo::cargo()?;
    command.args(["build", "--locked", "--profile", "small", "--package", "dhow", "--no-default-features"]);
    if !IS_NATIVE {
        command.env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", LINKER);
    }
    check(command.args(["--target", TARGET]))?;
    Ok(cargo::target_dir()?.join(TARGET).join("small/dhow"))
}

/// Joins the agent to a cluster that `dhow` runs, and requests a page from a Pod on it.
pub(super) fn test(agent: &Path, dhow: &Path, say: &impl Fn(&str)) -> anyhow::Result<()> {
    let dir = cargo::target_dir()?.join("agent-test");
    if dir.exists() {
        fs::remove_dir_all(&dir).with_context(|| format!("removing `{}`", dir.display()))?;
    }
    let cluster =
        Cluster::start(dhow, &dir.join("server"), &[&["--bind", "127.0.0.1:0"], &NO_EVICTION[..]].concat(), say)?;
    let mut command = Command::new(if IS_NATIVE { agent } else { Path::new(EMULATOR) });
    if !IS_NATIVE {
        let libraries = std::env::var_os("QEMU_LD_PREFIX").unwrap_or_else(|| LIBRARIES.into());
        command.args(["-R", ADDRESS_SPACE, "-L"]).arg(libraries).arg(agent);
    }
    command.args(["agent", "--name", "board", "--node-ip", "127.0.0.1"]).args(NO_EVICTION);
    let _agent = cluster.join(command.arg("--data-dir").arg(dir.join("agent")), say)?;

    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let container = json!({
        "name": "hello", "image": "hello-http:1.0", "ports": [{"containerPort": 8080, "hostPort": address.port()}],
        "readinessProbe": {"httpGet": {"port": 8080}, "periodSeconds": 1},
    });
    let labels = json!({"app": "hello"});
    let node = json!({"kubernetes.io/hostname": "board", "kubernetes.io/arch": "arm64"});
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

/// Returns the file name and the content of the agent's archive.
pub(super) fn archive(agent: &Path) -> anyhow::Result<(String, Vec<u8>)> {
    let read = |path: &Path| fs::read(path).with_context(|| format!("reading `{}`", path.display()));
    let name = format!("dhow-agent-{VERSION}-aarch64-linux");
    let ([_, (unit, unit_text)], [_, (options, options_text)]) = (UNITS, DEFAULTS);
    let entries = [
        Entry::program(format!("{name}/dhow"), read(agent)?),
        Entry::file(format!("{name}/LICENSE"), read(&cargo::root()?.join("LICENSE"))?),
        Entry::file(format!("{name}/systemd/{unit}"), unit_text.into()),
        Entry::file(format!("{name}/systemd/{options}.default"), options_text.into()),
    ];
    Ok((format!("{name}.tar.gz"), gzip(&tar(&entries)?)?))
}
