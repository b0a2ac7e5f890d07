"""Measures a small Express server on Dhow's Node.js runtime and on Node.js. It needs `wrk`."""

import argparse
import os
import re
import socket
import subprocess
import tempfile
import time
from pathlib import Path
from statistics import median
from urllib.request import urlopen

import servers
from measure import figure

PACKAGE = '{"name": "web", "scripts": {"start": "node web.js"}, "dependencies": {"express": "5.2.1"}}'
SOURCE = """const app = require("express")();
app.get("/", (request, response) => response.send("Hello"));
app.get("/json", (request, response) => response.json({ hello: "world" }));
app.listen(process.env.PORT || 8080);
"""
CLIENTS = 50
REQUESTS = 100_000
ROUNDS = 5


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("dhow", type=Path, help="the binary to measure")
    dhow = parser.parse_args().dhow.resolve()
    with tempfile.TemporaryDirectory() as data, tempfile.TemporaryDirectory() as folder:
        project = Path(folder) / "web"
        project.mkdir()
        (project / "package.json").write_text(PACKAGE)
        (project / "web.js").write_text(SOURCE)
        subprocess.run(["sh", "-ec", 'npm install; "$0" init', dhow], cwd=project, stdout=2, check=True)
        native = servers.Template("js", "Node.js", "", "env NODE_ENV=production PORT={port} node web.js")
        with servers.cluster(dhow, Path(data), project) as cluster:
            cluster.dhow("deploy")
            cluster.wait_for_optimized_code(1)
            pod = cluster.get("deployment", "web")["spec"]["template"]
            with servers.peer(native, project) as node:
                answers(cluster, cluster.deploy("loaded", pod), node)
            ours, theirs = [], []
            for number in range(ROUNDS):
                before = servers.Server(cluster.pid).processor_seconds()
                ours.append(cluster.deploy(f"start-{number}", pod).processor_seconds() - before)
                with servers.peer(native, project) as node:
                    theirs.append(node.processor_seconds())
            figure("Express: processor time of a start", f"{median(ours):.2f} s; Node.js {median(theirs):.2f} s")
            saves(cluster)


def answers(cluster: servers.Cluster, pod: servers.Server, node: servers.Server) -> None:
    rounds: list[tuple[float, float]] = []
    total = 0
    while len(rounds) < ROUNDS or total < REQUESTS:
        requests, cost = load(pod)
        total += requests
        if len(rounds) < ROUNDS:
            rounds.append((cost, load(node)[1]))
    ours, theirs = (median(side) for side in zip(*rounds, strict=True))
    figure("Express: processor time of an answer", f"{ours:.0f} µs; Node.js {theirs:.0f} µs; {ours / theirs:.1f} times")
    memory = cluster.dhow("top", "pods", "-l", "app=loaded").split()[-1]
    figure("Express: memory after the load", f"{memory} in `dhow top`; Node.js {node.memory_mib():.0f} MiB")


def load(server: servers.Server) -> tuple[int, float]:
    """Returns the number of answers, and the processor microseconds of each."""
    before = server.processor_seconds()
    command = ["wrk", "-t1", f"-c{CLIENTS}", "-d5", f"http://127.0.0.1:{server.port}/json"]
    report = subprocess.check_output(command, text=True)
    found = re.search(r"(\d+) requests in", report)
    if not found or "Non-2xx" in report or "Socket errors" in report:
        raise RuntimeError(report)
    return int(found[1]), (server.processor_seconds() - before) * 1e6 / int(found[1])


def saves(cluster: servers.Cluster) -> None:
    # `dhow dev` refuses to replace what `dhow deploy` has created.
    cluster.dhow("delete", "-f", "k8s")
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    variables = [f"HOME={os.environ['HOME']}", f"KUBECONFIG={cluster.data}/dhow.kubeconfig"]
    with servers.running(["env", *variables, str(cluster.binary), "dev", f"--port={port}"], cluster.project):
        servers.wait_for("`dhow dev`", lambda: servers.answers(port))
        seconds = [save(cluster.project, port, f"Hello {number}") for number in range(ROUNDS)]
    figure("Express: from a save to the new answer", f"{median(seconds):.1f} s")


def save(project: Path, port: int, text: str) -> float:
    time.sleep(2)
    began = time.monotonic()
    (project / "web.js").write_text(SOURCE.replace("Hello", text))
    servers.wait_for(text, lambda: urlopen(f"http://127.0.0.1:{port}/", timeout=60).read().decode() == text)
    return time.monotonic() - began


if __name__ == "__main__":
    main()
