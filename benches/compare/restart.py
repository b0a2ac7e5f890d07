"""Compares the requests that fail or wait with two `dhow` binaries, while their only node restarts."""

import argparse
import contextlib
import fcntl
import http.client
import os
import signal
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from compare import PROGRAM, Cluster, free_port, manifest, served
from nodes import launch, wait_for

CASES = ["restart", "hook", "update"]
HOOK_SECONDS = 15
REQUEST_INTERVAL_SECONDS = 0.1
REQUEST_SECONDS = 70
FLAGS = ["--ingress-https-port=0", "--eviction-hard=memory.available<1Mi"]
FIRST_FD = 3


class Service:
    """Runs `dhow up` with a stand-in for systemd's file descriptor store."""

    def __init__(self, stack: contextlib.ExitStack, cluster: Cluster) -> None:
        self.cluster = cluster
        self.store = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        self.store.bind(f"{cluster.home}/notify")
        self.store.setblocking(False)
        self.child = self.start([])
        stack.callback(lambda: self.child.kill())

    def start(self, stored: list[int]) -> subprocess.Popen[str]:
        cluster = self.cluster
        words = [cluster.binary, "up", f"--bind=127.0.0.1:{cluster.api}", f"--data-dir={cluster.home}/data", *FLAGS]
        words.append(f"--ingress-http-port={cluster.ingress}")
        above = [fcntl.fcntl(fd, fcntl.F_DUPFD, 200) for fd in stored]
        moves = " ".join(f"{number}<&{fd}-" for number, fd in enumerate(above, FIRST_FD))
        env = cluster.env | {
            "NOTIFY_SOCKET": f"{cluster.home}/notify",
            "LISTEN_FDS": str(len(stored)),
            "LISTEN_FDNAMES": ":".join(["dhow-listener"] * len(stored)),
        }
        shell = ["bash", "-c", f'LISTEN_PID=$$ exec "$@" {moves}', "bash", *words]
        with (cluster.home / "log").open("a") as log:
            child = subprocess.Popen(shell, env=env, stdout=subprocess.PIPE, stderr=log, text=True, pass_fds=above)
        for fd in stored + above:
            os.close(fd)
        if not any(line.startswith("ready: ") for line in child.stdout or []):
            raise RuntimeError("`dhow up` has exited")
        return child

    def restart(self) -> None:
        self.child.send_signal(signal.SIGINT)
        self.child.wait()
        stored = []
        with contextlib.suppress(BlockingIOError):
            while True:
                stored += socket.recv_fds(self.store, 256, 64)[1]
        self.child = self.start(stored)


def start_agent(stack: contextlib.ExitStack, cluster: Cluster) -> Callable[[], None]:
    """Starts a control node and an agent with a starter, and returns what replaces the agent as an update does."""
    home = cluster.home
    key = subprocess.check_output(["openssl", "genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256"])
    (home / "key.pem").write_bytes(subprocess.check_output(["openssl", "pkey", "-pubout"], input=key))
    server = [cluster.binary, "server", f"--bind=127.0.0.1:{cluster.api}", f"--data-dir={home}/data"]
    stack.callback(launch(server, cluster.env, home / "log").kill)
    agent = [cluster.binary, "agent", f"--server=https://127.0.0.1:{cluster.api}", f"--data-dir={home}/agent", *FLAGS]
    agent += ["--name=only", f"--update-key={home}/key.pem", f"--ingress-http-port={cluster.ingress}"]
    token = cluster.dhow("token", "create", "--agent").strip()
    starter = launch(agent, cluster.env | {"DHOW_TOKEN": token}, home / "log")
    stack.callback(starter.kill)

    def replace() -> None:
        cluster.dhow("fleet", "restart", "only")
        if not any(line.startswith("ready: ") for line in starter.stdout or []):
            raise RuntimeError("the starter has exited")

    return replace


def request(port: int) -> float | None:
    """Returns the seconds that a request took, or `None` if it failed."""
    begun = time.monotonic()
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=REQUEST_SECONDS)
    with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(connection):
        connection.request("GET", "/")
        response = connection.getresponse()
        if response.read().startswith(b"Hello"):
            return time.monotonic() - begun
    return None


def requests_during(port: int, restart: Callable[[], None]) -> list[float | None]:
    has_ended = threading.Event()
    with ThreadPoolExecutor(1000) as pool:

        def send() -> list[float | None]:
            sent = []
            while not has_ended.wait(REQUEST_INTERVAL_SECONDS):
                sent.append(pool.submit(request, port))
            return [one.result() for one in sent]

        load = pool.submit(send)
        try:
            restart()
            wait_for("the handler", lambda: request(port))
        finally:
            has_ended.set()
        return load.result()


def measure(binary: str, case: str, rounds: int) -> tuple[int, float]:
    """Returns the most failures in one restart, and the longest wait of a request."""
    with contextlib.ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        env = os.environ | {"HOME": str(home), "KUBECONFIG": f"{home}/data/dhow.kubeconfig"}
        cluster = Cluster(binary, 0, home, env, api=free_port(), ingress=free_port(), token="")
        restart = start_agent(stack, cluster) if case == "update" else Service(stack, cluster).restart
        cluster.dhow("push", str(PROGRAM), "hello:1")
        container = {"name": "main", "image": "hello:1"}
        backend = {"service": {"name": "web", "port": {"number": 8080}}}
        ingress = manifest("networking.k8s.io/v1", "Ingress", "web", spec={"defaultBackend": backend})
        cluster.apply([*served("web", {"containers": [container]}), ingress])
        if case == "hook":
            lifecycle = {"preStop": {"sleep": {"seconds": HOOK_SECONDS}}}
            cluster.apply(served("hooked", {"containers": [container | {"lifecycle": lifecycle}]}))
        runs = []
        for _ in range(rounds):
            if case == "hook":
                cluster.node_port("hooked")
            wait_for("the handler", lambda: request(cluster.ingress))
            runs.append(requests_during(cluster.ingress, restart))
        return max(run.count(None) for run in runs), max(wait or 0 for run in runs for wait in run)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", nargs=2, metavar="DHOW", help="the old binary and the new one")
    parser.add_argument("--rounds", type=int, default=3, help="restarts for each case")
    parser.add_argument("--only", nargs="+", choices=CASES, default=CASES)
    args = parser.parse_args()
    for case in args.only:
        old, new = (measure(binary, case, args.rounds) for binary in args.binaries)
        print(f"{case}: {old[0]} and {new[0]} failed; longest wait {old[1]:.1f} and {new[1]:.1f} s", flush=True)


if __name__ == "__main__":
    main()
