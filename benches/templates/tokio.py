"""Measures what an idle tokio service adds to a cluster. It needs the Rust that `[app]` needs."""

import argparse
import subprocess
import tempfile
import time
from pathlib import Path

import servers
from measure import figure

MANIFEST = """[package]
name = "idle"
edition = "2024"
[dependencies]
axum = "0.8"
tokio = { version = "1", features = ["full"] }
"""
SOURCE = """#[tokio::main]
async fn main() -> std::io::Result<()> {
    let listener = tokio::net::TcpListener::bind("0.0.0.0:8080").await?;
    let stop = async { tokio::signal::ctrl_c().await.unwrap() };
    axum::serve(listener, axum::Router::new().fallback("Hello")).with_graceful_shutdown(stop).await
}
"""
SETTLE_SECONDS = 10


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("dhow", type=Path, help="the binary to measure")
    parser.add_argument("--seconds", type=int, default=30)
    parser.add_argument("--apps", type=int, default=20)
    args = parser.parse_args()
    dhow = args.dhow.resolve()
    with tempfile.TemporaryDirectory() as data, tempfile.TemporaryDirectory() as folder:
        project = Path(folder)
        (project / "src").mkdir()
        (project / "src/main.rs").write_text(SOURCE)
        (project / "Cargo.toml").write_text(MANIFEST)
        subprocess.run(["sh", "-ec", '"$0" init; "$0" build', dhow], cwd=project, stdout=2, check=True)
        with servers.cluster(dhow, Path(data), project) as cluster:
            cluster.dhow("push", ".dhow/image/app.wasm", "idle")
            cluster.dhow("apply", "-f", "k8s/deployment.yaml")
            pod = cluster.get("deployment", "idle")["spec"]["template"]
            cluster.wait_for_optimized_code(1)
            before = usage(cluster.deploy("first", pod), args.seconds)
            for number in range(args.apps):
                cluster.deploy(f"idle-{number}", pod)
            after = usage(servers.Server(cluster.pid), args.seconds)
            figure("tokio: a further idle Pod with its probe", f"{(after - before) / args.apps:.2f} millicores")
            figure("tokio: its memory in `dhow top`", cluster.dhow("top", "pods").split()[-1])


def usage(node: servers.Server, seconds: int) -> float:
    """Returns millicores."""
    time.sleep(SETTLE_SECONDS)
    start = node.processor_seconds()
    time.sleep(seconds)
    return (node.processor_seconds() - start) * 1000 / seconds


if __name__ == "__main__":
    main()
