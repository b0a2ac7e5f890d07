"""Measures the processor time of a request to the Hono and Flask templates, beside workerd and gunicorn."""

import argparse
import re
import subprocess
import tempfile
from pathlib import Path
from statistics import median

import servers
from servers import TEMPLATES, Cluster, Server, Template

CLIENTS = 4


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("dhow", type=Path, help="the binary to measure")
    parser.add_argument("--seconds", type=int, default=5)
    parser.add_argument("--rounds", type=int, default=5)
    args = parser.parse_args()
    dhow = args.dhow.resolve()
    for name, template in TEMPLATES.items():
        with tempfile.TemporaryDirectory() as data, tempfile.TemporaryDirectory() as projects:
            project = Path(projects) / name
            servers.build(dhow, template, project)
            with servers.cluster(dhow, Path(data), project) as cluster:
                measure(cluster, template, args.rounds, args.seconds)


def measure(cluster: Cluster, template: Template, rounds: int, seconds: int) -> None:
    name = cluster.project.name
    cluster.dhow("push", ".dhow/app.wasm", name)
    cluster.dhow("apply", "-f", "k8s/deployment.yaml")
    pod = cluster.get("deployment", name)["spec"]["template"]
    cluster.wait_for_optimized_code(1)
    cluster.dhow("delete", "deployment", name)
    ours = cluster.deploy("measured", pod)
    with servers.peer(template, cluster.project) as peer:
        costs = [(cost_ms(ours, seconds), cost_ms(peer, seconds)) for _ in range(rounds + 1)]
    # The first round warms up.
    own, other = (median(side) for side in zip(*costs[1:], strict=True))
    result = f"{own:.3f} ms; {template.peer} {other:.3f} ms; {own / other:.1f} times"
    figure(f"{name}: processor time of a request", result)


def cost_ms(server: Server, seconds: int) -> float:
    before = server.processor_seconds()
    command = ["wrk", "-t1", f"-c{CLIENTS}", f"-d{seconds}s", "--timeout=60s", f"http://127.0.0.1:{server.port}/"]
    report = subprocess.check_output(command, text=True)
    count = re.search(r"([1-9]\d*) requests in", report)
    if not count or "Non-2xx" in report or "Socket errors" in report:
        raise RuntimeError(f"requests have failed:\n{report}")
    return (server.processor_seconds() - before) * 1000 / int(count[1])


def figure(name: str, value: str) -> None:
    print(f"{name:<57}  {value}", flush=True)


if __name__ == "__main__":
    main()
