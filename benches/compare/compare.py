"""Compares the request rates of two `dhow` binaries, in short alternating runs of `wrk`."""

import argparse
import contextlib
import json
import os
import re
import socket
import statistics
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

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


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as free:
        return int(free.getsockname()[1])


def manifests() -> Iterator[Any]:
    def manifest(version: str, kind: str, name: str, **fields: Any) -> Any:
        return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}

    resources = {"limits": {"cpu": "2", "memory": "64Mi"}, "requests": {"cpu": "10m"}}
    container = {"name": "hello", "image": "hello:1", "ports": [{"containerPort": 8080}], "resources": resources}
    for name, reuse in [("new", "1"), ("reused", "128")]:
        labels = {"app": name}
        metadata = {"labels": labels, "annotations": {"dhow.dev/http-reuse": reuse}}
        pod = {"metadata": metadata, "spec": {"containers": [container]}}
        deployment = {"replicas": 2, "selector": {"matchLabels": labels}, "template": pod}
        yield manifest("apps/v1", "Deployment", name, spec=deployment)
        yield manifest("v1", "Service", name, spec={"type": "NodePort", "selector": labels, "ports": [{"port": 8080}]})
    backend = {"service": {"name": "reused", "port": {"number": 8080}}}
    yield manifest("networking.k8s.io/v1", "Ingress", "web", spec={"defaultBackend": backend})
    for number in range(200):
        yield manifest("v1", "ConfigMap", f"map-{number}", data={"v": "x" * 1000})


def start(stack: contextlib.ExitStack, binary: str) -> tuple[int, dict[str, list[str]]]:
    """Starts a cluster, and returns its process ID and the arguments of `wrk` for each case."""
    home, api, ingress = Path(stack.enter_context(tempfile.TemporaryDirectory())), free_port(), free_port()
    token = os.urandom(16).hex()
    (home / "tokens").write_text(f'{token},admin,1,"system:masters"\n')
    (home / "create.lua").write_text(CREATE)
    env = os.environ | {"HOME": str(home), "KUBECONFIG": f"{home}/data/dhow.kubeconfig"}
    up = [binary, "up", f"--bind=127.0.0.1:{api}", f"--data-dir={home}/data", f"--token-auth-file={home}/tokens"]
    up += [f"--ingress-http-port={ingress}", "--ingress-https-port=0", "--eviction-hard=memory.available<1Mi"]
    child = stack.enter_context(subprocess.Popen(up, env=env, stdout=subprocess.PIPE, text=True))
    stack.callback(child.kill)
    if not any(line.startswith("ready: ") for line in child.stdout or []):
        raise RuntimeError("`dhow up` has exited")

    def dhow(*args: str, text: str | None = None) -> str:
        return subprocess.check_output([binary, *args], input=text, env=env, text=True)

    dhow("push", str(PROGRAM), "hello:1")
    dhow("apply", "-f", "-", text="\n---\n".join(map(json.dumps, manifests())))
    ports = {"ingress": ingress}
    for name in ["new", "reused"]:
        dhow("rollout", "status", f"deployment/{name}")
        ports[name] = json.loads(dhow("get", "service", name, "-o", "json"))["spec"]["ports"][0]["nodePort"]
    login, url = f"-HAuthorization: Bearer {token}", f"https://127.0.0.1:{api}/api/v1/namespaces/default/configmaps"
    cases = {"get": [login, f"{url}/map-0"], "list": [login, url], "create": [login, f"-s{home}/create.lua", url]}
    return child.pid, cases | {name: [f"http://127.0.0.1:{port}/"] for name, port in ports.items()}


def rate(arguments: list[str]) -> float:
    output = subprocess.check_output(["wrk", "-t1", "-c32", "-d1s", *arguments], text=True)
    found = re.search(r"Requests/sec:\s+(\S+)", output)
    if not found or "Non-2xx" in output:
        raise RuntimeError(f"requests have failed:\n{output}")
    return float(found[1])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", nargs=2, metavar="DHOW", help="the old binary and the new one")
    parser.add_argument("--rounds", type=int, default=15, help="pairs of runs for each case; at least 2")
    parser.add_argument("--only", nargs="+", choices=CASES, default=CASES)
    args = parser.parse_args()
    with contextlib.ExitStack() as stack:
        clusters = [start(stack, binary)[1] for binary in args.binaries]
        for case in args.only:
            orders = [(number % 2, 1 - number % 2) for number in range(args.rounds)]
            rounds = [{side: rate(clusters[side][case]) for side in order} for order in orders]
            old, new = (statistics.median(rates[side] for rates in rounds) for side in (0, 1))
            low, median, high = statistics.quantiles(rates[1] / rates[0] for rates in rounds)
            print(f"{case}: {old:.0f} and {new:.0f} a second; ratio {median:.2f}, quartiles {low:.2f} and {high:.2f}")


if __name__ == "__main__":
    main()
