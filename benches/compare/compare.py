"""Compares the request rates of two `dhow` binaries, in short alternating runs of `wrk`."""

import argparse
import contextlib
import functools
import json
import os
import re
import socket
import statistics
import subprocess
import tempfile
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

PROGRAM = Path(__file__).resolve().parents[2] / "samples/hello-http/hello-http.wasm"
# `create` is last, because it makes the list longer.
CASES = ["new", "reused", "ingress", "get", "list", "create"]
CREATE = """wrk.method = "POST"
wrk.headers["Content-Type"] = "application/json"
local run, count = io.open("/proc/sys/kernel/random/uuid"):read(), 0
function request()
  count = count + 1
  return wrk.format(nil, nil, nil, ('{"metadata":{"name":"%s%d"},"data":{"v":"%s"}}'):format(run, count, ("x"):rep(1000)))
end"""


class Cluster(NamedTuple):
    binary: str
    pid: int
    home: Path
    env: dict[str, str]
    api: int
    ingress: int
    token: str

    def dhow(self, *args: str, text: str | None = None) -> str:
        return subprocess.check_output([self.binary, *args], input=text, env=self.env, text=True)

    def apply(self, objects: Iterable[Any]) -> None:
        self.dhow("apply", "-f", "-", text="\n---\n".join(map(json.dumps, objects)))

    def node_port(self, name: str) -> int:
        """Waits for the Deployment with this name, and returns the port of its Service."""
        self.dhow("rollout", "status", f"deployment/{name}")
        return int(json.loads(self.dhow("get", "service", name, "-o", "json"))["spec"]["ports"][0]["nodePort"])


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as free:
        return int(free.getsockname()[1])


def manifest(version: str, kind: str, name: str, **fields: Any) -> Any:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}


def served(name: str, spec: Any, replicas: int = 1, reuse: str = "1") -> Iterator[Any]:
    """Yields a Deployment of Pods with this `spec`, and a Service for their port 8080."""
    labels = {"app": name}
    pod = {"metadata": {"labels": labels, "annotations": {"dhow.dev/http-reuse": reuse}}, "spec": spec}
    deployment = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": pod}
    yield manifest("apps/v1", "Deployment", name, spec=deployment)
    yield manifest("v1", "Service", name, spec={"type": "NodePort", "selector": labels, "ports": [{"port": 8080}]})


def manifests() -> Iterator[Any]:
    resources = {"limits": {"cpu": "2", "memory": "64Mi"}, "requests": {"cpu": "10m"}}
    container = {"name": "hello", "image": "hello:1", "ports": [{"containerPort": 8080}], "resources": resources}
    for name, reuse in [("new", "1"), ("reused", "128")]:
        yield from served(name, {"containers": [container]}, replicas=2, reuse=reuse)
    backend = {"service": {"name": "reused", "port": {"number": 8080}}}
    yield manifest("networking.k8s.io/v1", "Ingress", "web", spec={"defaultBackend": backend})
    for number in range(200):
        yield manifest("v1", "ConfigMap", f"map-{number}", data={"v": "x" * 1000})


def start_cluster(stack: contextlib.ExitStack, binary: str) -> Cluster:
    """Starts a cluster that has the image `hello:1`."""
    home, api, ingress = Path(stack.enter_context(tempfile.TemporaryDirectory())), free_port(), free_port()
    token = os.urandom(16).hex()
    (home / "tokens").write_text(f'{token},admin,1,"system:masters"\n')
    env = os.environ | {"HOME": str(home), "KUBECONFIG": f"{home}/data/dhow.kubeconfig"}
    up = [binary, "up", f"--bind=127.0.0.1:{api}", f"--data-dir={home}/data", f"--token-auth-file={home}/tokens"]
    up += [f"--ingress-http-port={ingress}", "--ingress-https-port=0", "--eviction-hard=memory.available<1Mi"]
    child = stack.enter_context(subprocess.Popen(up, env=env, stdout=subprocess.PIPE, text=True))
    stack.callback(child.kill)
    if not any(line.startswith("ready: ") for line in child.stdout or []):
        raise RuntimeError("`dhow up` has exited")
    cluster = Cluster(binary, child.pid, home, env, api, ingress, token)
    cluster.dhow("push", str(PROGRAM), "hello:1")
    return cluster


def start(stack: contextlib.ExitStack, binary: str) -> tuple[int, dict[str, list[str]]]:
    """Starts a cluster, and returns its process ID and the arguments of `wrk` for each case."""
    cluster = start_cluster(stack, binary)
    script = cluster.home / "create.lua"
    script.write_text(CREATE)
    cluster.apply(manifests())
    ports = {"ingress": cluster.ingress} | {name: cluster.node_port(name) for name in ["new", "reused"]}
    login = f"-HAuthorization: Bearer {cluster.token}"
    url = f"https://127.0.0.1:{cluster.api}/api/v1/namespaces/default/configmaps"
    cases = {"get": [login, f"{url}/map-0"], "list": [login, url], "create": [login, f"-s{script}", url]}
    return cluster.pid, cases | {name: [f"http://127.0.0.1:{port}/"] for name, port in ports.items()}


def rate(arguments: list[str]) -> float:
    output = subprocess.check_output(["wrk", "-t1", "-c32", "-d1s", *arguments], text=True)
    found = re.search(r"Requests/sec:\s+(\S+)", output)
    if not found or "Non-2xx" in output:
        raise RuntimeError(f"requests have failed:\n{output}")
    return float(found[1])


def report(case: str, unit: str, count: int, sides: list[Callable[[], float]]) -> None:
    """Measures the old and the new binary in alternating order, and prints their medians and the ratio of new to old."""
    orders = [(number % 2, 1 - number % 2) for number in range(count)]
    rounds = [{side: sides[side]() for side in order} for order in orders]
    old, new = (statistics.median(figures[side] for figures in rounds) for side in (0, 1))
    low, median, high = statistics.quantiles(figures[1] / figures[0] for figures in rounds)
    digits = 1 if old < 100 else 0
    medians = f"{old:.{digits}f} and {new:.{digits}f} {unit}"
    print(f"{case}: {medians}; ratio {median:.2f}, quartiles {low:.2f} and {high:.2f}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", nargs=2, metavar="DHOW", help="the old binary and the new one")
    parser.add_argument("--rounds", type=int, default=15, help="pairs of runs for each case; at least 2")
    parser.add_argument("--only", nargs="+", choices=CASES, default=CASES)
    args = parser.parse_args()
    with contextlib.ExitStack() as stack:
        clusters = [start(stack, binary)[1] for binary in args.binaries]
        for case in args.only:
            report(case, "a second", args.rounds, [functools.partial(rate, loads[case]) for loads in clusters])


if __name__ == "__main__":
    main()
