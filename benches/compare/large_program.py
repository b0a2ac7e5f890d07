"""Measures the two compilations of a large command, on a node whose memory a cgroup limits."""

import argparse
import contextlib
import json
import os
import re
import tempfile
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from compare import PROGRAM, Cluster, free_port, manifest, served
from nodes import launch, wait_for

TIMEOUT_SECONDS = 3600
SAMPLE_SECONDS = 0.05


@dataclass
class Compiler:
    target: str
    peak_mib: int = 0
    processor_seconds: float = 0


def number(text: str, name: str) -> int:
    return int(re.findall(rf"^{name}\s+(\d+)", text, re.MULTILINE)[0])


class Group:
    """A memory cgroup of version 1, below that of this process."""

    def __init__(self, stack: contextlib.ExitStack, limit: str) -> None:
        own = re.findall(r":memory:(.*)", Path("/proc/self/cgroup").read_text())[0]
        self.path = Path(f"/sys/fs/cgroup/memory{own}/dhow-bench-{os.getpid()}")
        self.path.mkdir()
        stack.callback(self.remove)
        (self.path / "memory.limit_in_bytes").write_text(limit)
        self.compilers: dict[str, Compiler] = {}
        self.peak_mib = 0

    def members(self) -> list[str]:
        return (self.path / "cgroup.procs").read_text().split()

    def remove(self) -> None:
        wait_for("the end of the node", lambda: not self.members())
        self.path.rmdir()

    def watch(self, stop: threading.Event) -> None:
        while not stop.wait(SAMPLE_SECONDS):
            self.peak_mib = max(self.peak_mib, number((self.path / "memory.stat").read_text(), "total_rss") >> 20)
            for pid in self.members():
                # The process may end at any moment.
                with contextlib.suppress(OSError, IndexError):
                    self.sample(pid)

    def sample(self, pid: str) -> None:
        words = Path(f"/proc/{pid}/cmdline").read_text().split("\0")
        if words[1] == "compile-worker":
            compiler = self.compilers.setdefault(pid, Compiler(words[3]))
            compiler.peak_mib = number(Path(f"/proc/{pid}/status").read_text(), "VmHWM:") >> 10
            user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
            compiler.processor_seconds = (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def start(stack: contextlib.ExitStack, binary: str, group: Group) -> Cluster:
    home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    port = free_port()
    env = os.environ | {"HOME": str(home), "KUBECONFIG": f"{home}/data/dhow.kubeconfig"}
    words = ["sh", "-c", f'echo $$ >{group.path}/cgroup.procs && exec "$@"', "sh", binary, "up"]
    words += [f"--bind=127.0.0.1:{port}", f"--data-dir={home}/data", "--ingress-http-port=0", "--ingress-https-port=0"]
    child = stack.enter_context(launch(words, env, home / "log"))
    stack.callback(child.kill)
    return Cluster(binary, child.pid, home, env, api=port, ingress=0, token="")


def manifests() -> Iterator[Any]:
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"}
    account = {"kind": "ServiceAccount", "name": "default", "namespace": "default"}
    yield manifest("rbac.authorization.k8s.io/v1", "RoleBinding", "view", roleRef=role, subjects=[account])
    large = next(served("large", {"containers": [{"name": "main", "image": "large:1"}]}))
    # `run` reads each state of the Pod, and then replaces it itself.
    large["spec"]["template"]["metadata"]["annotations"]["cluster-autoscaler.kubernetes.io/safe-to-evict"] = "false"
    yield large


def pods(cluster: Cluster, name: str) -> list[Any]:
    return list(json.loads(cluster.dhow("get", "pods", "-l", f"app={name}", "-o", "json"))["items"])


def code(cluster: Cluster) -> str:
    """Returns `Optimized`, the reason of the condition `dhow.dev/QuickCode`, or nothing until one Pod runs."""
    time.sleep(1)
    found = pods(cluster, "large")
    status = found[0]["status"] if len(found) == 1 else {}
    for container in status.get("containerStatuses", []):
        if container["state"].get("waiting", {}).get("reason") == "CreateContainerError":
            raise RuntimeError(cluster.dhow("get", "events") + container["state"]["waiting"]["message"])
    holding = {it["type"]: it.get("reason", "") for it in status.get("conditions", []) if it["status"] == "True"}
    return str(holding.get("dhow.dev/QuickCode", "Optimized")) if "Ready" in holding else ""


def run(cluster: Cluster, program: str) -> None:
    cluster.apply(served("neighbor", {"containers": [{"name": "main", "image": "hello:1"}]}))
    cluster.node_port("neighbor")
    cluster.dhow("push", program, "large:1")
    cluster.apply(manifests())
    wait_for("the start", lambda: code(cluster), TIMEOUT_SECONDS)
    print("started from quick code", flush=True)
    wait_for("the optimization", lambda: code(cluster) in ("RestartNeeded", "OptimizationFailed"), TIMEOUT_SECONDS)
    print(f"optimization: {code(cluster)}", flush=True)
    cluster.dhow("rollout", "restart", "deployment/large")
    wait_for("a Pod with optimized code", lambda: code(cluster) == "Optimized")
    print(f"runs optimized:\n{wait_for('its output', lambda: cluster.dhow('logs', 'deployment/large'))}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("program", help="a command of 2 MiB or more that prints something and keeps running")
    parser.add_argument("--memory", default="4000000000", help="the node's memory, in bytes or with M or G")
    args = parser.parse_args()
    with contextlib.ExitStack() as stack:
        group = Group(stack, args.memory)
        cluster = start(stack, args.binary, group)
        cluster.dhow("push", str(PROGRAM), "hello:1")
        stop = threading.Event()
        threading.Thread(target=group.watch, args=[stop]).start()
        stack.callback(stop.set)
        try:
            run(cluster, args.program)
        finally:
            for compiler in group.compilers.values():
                print(f"compiler `{compiler.target}`: {compiler.peak_mib} MiB, {compiler.processor_seconds} s")
            kills = number((group.path / "memory.oom_control").read_text(), "oom_kill")
            print(f"node: {group.peak_mib} MiB of anonymous memory, {kills} processes killed")
            print(cluster.dhow("get", "pods"))


if __name__ == "__main__":
    main()
