"""Compares how long single replicas are down with two `dhow` binaries, when the leader's machine stops in order."""

import argparse
import contextlib
import http.client
import os
import statistics
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from compare import PROGRAM, Cluster, free_port, manifest, served
from nodes import GUESTS, launch, wait_for

ADDRESSES = {"a": "127.0.0.2", "b": "127.0.0.3", "c": "127.0.0.4"}
# Each case is a Deployment, with the path that its clients ask for.
CASES = {"stateless": "/", "replicated": "/rows"}
REQUEST_SECONDS = 0.5


def start(
    stack: contextlib.ExitStack, binary: str, name: str, first: Cluster | None
) -> tuple[Cluster, subprocess.Popen[str]]:
    home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    port = free_port()
    env = os.environ | {"HOME": str(home), "KUBECONFIG": f"{home}/data/dhow.kubeconfig"}
    words = [binary, "up", f"--name={name}", f"--bind={ADDRESSES[name]}:{port}", f"--data-dir={home}/data"]
    words += ["--ingress-http-port=0", "--ingress-https-port=0", "--eviction-hard=memory.available<1Mi"]
    if first:
        words.append(f"--join=https://{ADDRESSES['a']}:{first.api}")
        env["DHOW_TOKEN"] = first.dhow("token", "create", "--control").strip()
    child = stack.enter_context(launch(words, env, home / "log"))
    stack.callback(child.kill)
    return Cluster(binary, child.pid, home, env, api=port, ingress=0, token=""), child


def deploy(cluster: Cluster) -> None:
    """Starts one replica of each case on the first machine."""
    cluster.dhow("push", str(PROGRAM), "hello:1")
    cluster.dhow("push", str(GUESTS / "ledger.wasm"), "ledger:1")
    first = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["a"]}
    preferred = [{"weight": 100, "preference": {"matchExpressions": [first]}}]
    affinity = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}
    request = {"requests": {"storage": "16Mi"}}
    claim = {"storageClassName": "replicated", "accessModes": ["ReadWriteOnce"], "resources": request}
    stateless = {"affinity": affinity, "containers": [{"name": "main", "image": "hello:1"}]}
    mounts = [{"name": "default", "mountPath": "/data"}]
    replicated = {
        "affinity": affinity,
        "containers": [{"name": "main", "image": "ledger:1", "volumeMounts": mounts}],
        "volumes": [{"name": "default", "persistentVolumeClaim": {"claimName": "data"}}],
    }
    volume = manifest("v1", "PersistentVolumeClaim", "data", spec=claim)
    cluster.apply([volume, *served("stateless", stateless), *served("replicated", replicated)])


def answers(port: int, path: str) -> bool:
    """Asks a Service through the second machine."""
    with contextlib.closing(http.client.HTTPConnection(ADDRESSES["b"], port, timeout=REQUEST_SECONDS)) as service:
        service.request("GET", path)
        return service.getresponse().status == http.HTTPStatus.OK


def downtimes(binary: str) -> list[float]:
    """Returns for each case the seconds from the leader's `SIGTERM` until another machine answers."""
    with contextlib.ExitStack() as stack:
        cluster, leader = start(stack, binary, "a", None)
        for name in ["b", "c"]:
            start(stack, binary, name, cluster)
        wait_for("three voters", lambda: cluster.dhow("member", "list").count("voter") == 2)
        deploy(cluster)
        ports = {case: cluster.node_port(case) for case in CASES}

        def recovered(case: str) -> float:
            wait_for(case, lambda: answers(ports[case], CASES[case]))
            return time.monotonic()

        for case in CASES:
            recovered(case)
        in_sync = 'jsonpath={.status.conditions[?(@.type=="Replicated")].status}'
        wait_for("the volume's copy", lambda: cluster.dhow("get", "pvc", "data", "-o", in_sync).strip() == "True")
        places = cluster.dhow("get", "pods", "-o", "jsonpath={.items[*].spec.nodeName}").split()
        leaders = [line.split() for line in cluster.dhow("member", "list").splitlines() if "leader" in line]
        if set(places) != {"a"} or "a" not in leaders[0]:
            raise RuntimeError(f"the Pods are on {places}, which is not the leader's machine")

        stopped = time.monotonic()
        leader.terminate()
        leader.communicate()
        with ThreadPoolExecutor(len(CASES)) as pool:
            return [at - stopped for at in pool.map(recovered, CASES)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", nargs=2, metavar="DHOW", help="the old binary and the new one")
    parser.add_argument("--rounds", type=int, default=3, help="clusters for each binary")
    args = parser.parse_args()
    sides = [[downtimes(binary) for _ in range(args.rounds)] for binary in args.binaries]
    for column, case in enumerate(CASES):
        old, new = (statistics.median(row[column] for row in rows) for rows in sides)
        print(f"{case}: {old:.1f} and {new:.1f} s", flush=True)


if __name__ == "__main__":
    main()
