"""Builds the templates, and runs them on Dhow and on their usual servers."""

import contextlib
import json
import os
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

# Includes the compilation of a program on a busy machine.
WAIT_SECONDS = 1800

WORKERD_CONFIG = """using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  services = [(name = "web", worker = (modules = [(name = "web", esModule = embed "worker.js")], compatibilityDate = "2026-01-01"))],
  sockets = [(name = "http", service = "web")]);"""


@dataclass
class Template:
    language: str
    peer: str
    install_peer: str
    start_peer: str


TEMPLATES = {
    "hono": Template(
        "js",
        "workerd",
        f"""npm install --no-save workerd; echo '{WORKERD_CONFIG}' >workerd.capnp
        echo 'export {{ app as default }} from "./src/app.js"' | .dhow/node_modules/.bin/esbuild --bundle --format=esm >worker.js""",
        "node_modules/@cloudflare/workerd-*/bin/workerd serve workerd.capnp --socket-addr http=127.0.0.1:{port}",
    ),
    "flask": Template(
        "python",
        "gunicorn",
        ".dhow/venv/bin/python -m pip install gunicorn",
        ".dhow/venv/bin/python -m gunicorn --log-level error --bind 127.0.0.1:{port} web:app",
    ),
}


def build(dhow: Path, template: Template, project: Path) -> None:
    subprocess.run([dhow, "new", project.name, "--lang", template.language], cwd=project.parent, stdout=2, check=True)
    subprocess.run(["sh", "-ec", f'"$0" build; {template.install_peer}', dhow], cwd=project, stdout=2, check=True)


def wait_for(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if condition():
                return
        time.sleep(0.2)
    raise TimeoutError(f"gave up waiting for {what}")


def answers(port: int) -> bool:
    with contextlib.closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request("GET", "/")
        return connection.getresponse().read().startswith(b"Hello")


@dataclass
class Server:
    pid: int
    port: int = 0

    def processes(self) -> list[Path]:
        children = subprocess.run(["pgrep", "-P", str(self.pid)], capture_output=True, text=True, check=False)
        return [Path(f"/proc/{pid}") for pid in [self.pid, *children.stdout.split()]]

    def processor_seconds(self) -> float:
        stats = [(path / "stat").read_text().rpartition(")")[2].split() for path in self.processes()]
        return sum(int(stat[11]) + int(stat[12]) for stat in stats) / os.sysconf("SC_CLK_TCK")

    def memory_mib(self) -> float:
        """Returns the PSS, which divides shared pages among their users."""
        rollups = [(path / "smaps_rollup").read_text().split() for path in self.processes()]
        return sum(int(words[words.index("Pss:") + 1]) for words in rollups) / 1024


@contextlib.contextmanager
def running(command: list[str], directory: Path) -> Iterator[subprocess.Popen[str]]:
    env = os.environ | {"HOME": str(directory)}
    with subprocess.Popen(command, cwd=directory, env=env, stdout=subprocess.PIPE, text=True, process_group=0) as child:
        try:
            yield child
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(child.pid, signal.SIGKILL)


@contextlib.contextmanager
def peer(template: Template, project: Path) -> Iterator[Server]:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with running(["sh", "-c", "exec " + template.start_peer.format(port=port)], project) as child:
        wait_for(template.peer, lambda: child.poll() is not None or answers(port))
        if child.poll() is not None:
            raise RuntimeError(f"{template.peer} has exited")
        yield Server(child.pid, port)


@dataclass
class Cluster:
    binary: Path
    data: Path
    project: Path
    pid: int

    def dhow(self, *args: str, text: str | None = None) -> str:
        env = os.environ | {"KUBECONFIG": str(self.data / "dhow.kubeconfig")}
        return subprocess.check_output([self.binary, *args], input=text, env=env, cwd=self.project, text=True)

    def get(self, kind: str, name: str) -> Any:
        return json.loads(self.dhow("get", kind, name, "-o", "json"))

    def deploy(self, name: str, pod: Any) -> Server:
        """Creates a Deployment from a Pod template, and a Service. Sends one request."""
        labels = pod["metadata"]["labels"] = {"app": name}
        for version, kind, spec in [
            ("apps/v1", "Deployment", {"selector": {"matchLabels": labels}, "template": pod}),
            ("v1", "Service", {"type": "NodePort", "selector": labels, "ports": [{"port": 8080}]}),
        ]:
            manifest = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}
            self.dhow("apply", "-f", "-", text=json.dumps(manifest))
        port = self.get("service", name)["spec"]["ports"][0]["nodePort"]
        wait_for(name, lambda: answers(port))
        return Server(self.pid, port)

    def wait_for_optimized_code(self, programs: int) -> None:
        wait_for("optimized code", lambda: len(list(self.data.rglob("*.cwasm"))) >= programs)
        wait_for("the compiler's end", lambda: len(Server(self.pid).processes()) == 1)


@contextlib.contextmanager
def cluster(dhow: Path, data: Path, project: Path) -> Iterator[Cluster]:
    flags = [f"--data-dir={data}", "--eviction-hard=memory.available<1Mi"]
    with running([str(dhow), "up", "--bind=127.0.0.1:0", *flags], data) as child:
        if not any(line.startswith("ready: ") for line in child.stdout or []):
            raise RuntimeError("`dhow up` has exited")
        yield Cluster(dhow, data, project, child.pid)
