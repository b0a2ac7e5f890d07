"""Runs a control node, and agents on disk images, whose sectors can be damaged and whose writes can be counted."""

import contextlib
import ctypes
import http.client
import io
import itertools
import json
import os
import re
import subprocess
import tarfile
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

from compare import Cluster, free_port, manifest, served

GUESTS = Path(__file__).resolve().parents[2] / "tests/guests"
SECTOR_BYTES = 4096
DISK_BYTES = 4 << 30
TIMEOUT_SECONDS = 120
FILES_PER_FOLDER = 100
CLONE_NEWNS = 0x2_0000
CLONE_NEWNET = 0x4000_0000

T = TypeVar("T")
hosts = itertools.count(2)


def enter_namespaces() -> None:
    """Gives this process mounts and a network of its own, which end with it and its children."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS | CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "creating namespaces")
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


def wait_for(what: str, attempt: Callable[[], T], seconds: float = TIMEOUT_SECONDS) -> T:
    """Repeats an attempt until it returns a true value."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError, http.client.HTTPException):
            if value := attempt():
                return value
        time.sleep(0.1)
    raise TimeoutError(f"waiting for {what}")


def launch(words: list[str], env: dict[str, str], log: Path) -> subprocess.Popen[str]:
    with log.open("a") as errors:
        child = subprocess.Popen(words, env=env, stdout=subprocess.PIPE, stderr=errors, text=True)
    if not any(line.startswith("ready: ") for line in child.stdout or []):
        raise RuntimeError(f"`dhow {words[1]}` has exited: {log.read_text()}")
    return child


class Disk:
    """An ext4 image on a loop device."""

    def __init__(self, stack: contextlib.ExitStack, path: Path) -> None:
        self.path = path
        self.image = path.with_suffix(".img")
        path.mkdir()
        with self.image.open("wb") as image:
            image.truncate(DISK_BYTES)
        subprocess.run(["mkfs.ext4", "-q", f"-b{SECTOR_BYTES}", "-Elazy_journal_init", self.image], check=True)
        # Initializing inode tables in the background would count as writes.
        subprocess.run(["mount", "--no-mtab", "-oloop,noinit_itable", self.image, path], check=True)
        stack.callback(subprocess.check_call, ["umount", "--no-mtab", str(path)])

    def written_bytes(self) -> int:
        subprocess.run(["sync", "--file-system", self.path], check=True)
        device = self.path.stat().st_dev
        return 512 * int(Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[6])

    def zero(self, path: Path, offset: int) -> None:
        """Zeroes a sector of a file below the file system, so that its times stay."""
        sector = offset // SECTOR_BYTES
        listing = subprocess.check_output(["filefrag", "-sv", f"-b{SECTOR_BYTES}", path], text=True)
        extents = (map(int, found) for found in re.findall(r"\d+: +(\d+)\.\. *(\d+): +(\d+)\.\.", listing))
        place = next(start + sector - first for first, last, start in extents if first <= sector <= last)
        with self.image.open("r+b") as image:
            os.pwrite(image.fileno(), bytes(SECTOR_BYTES), place * SECTOR_BYTES)
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


class Agent:
    def __init__(self, stack: contextlib.ExitStack, cluster: Cluster, name: str) -> None:
        self.cluster = cluster
        self.name = name
        self.address = f"127.0.0.{next(hosts)}"
        self.disk = Disk(stack, cluster.home / name)
        self.data = self.disk.path / "data"
        self.token = cluster.dhow("token", "create", "--agent").strip()
        self.start()
        stack.callback(self.kill)

    def start(self, *flags: str) -> None:
        words = [self.cluster.binary, "agent", f"--server=https://127.0.0.1:{self.cluster.api}", f"--name={self.name}"]
        words += [f"--data-dir={self.data}", f"--node-ip={self.address}", *flags]
        self.child = launch(words, self.cluster.env | {"DHOW_TOKEN": self.token}, self.disk.path.with_suffix(".log"))

    def stop(self) -> None:
        self.child.terminate()
        self.child.communicate()

    def kill(self) -> None:
        self.child.kill()
        self.child.wait()

    def anonymous_bytes(self) -> int:
        return 1024 * int(re.findall(r"RssAnon:\s+(\d+)", self.proc("status"))[0])

    def read_bytes(self) -> int:
        return int(re.findall(r"rchar: (\d+)", self.proc("io"))[0])

    def processor_seconds(self) -> float:
        user, system = self.proc("stat").rpartition(")")[2].split()[11:13]
        return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")

    def proc(self, name: str) -> str:
        return Path(f"/proc/{self.child.pid}/{name}").read_text()


class Nodes:
    """A cluster that has the images of `Ledger`."""

    def __init__(self, stack: contextlib.ExitStack, binary: str, agents: int) -> None:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        port = free_port()
        env = os.environ | {"HOME": str(home), "KUBECONFIG": f"{home}/data/dhow.kubeconfig"}
        server = launch([binary, "server", f"--bind=127.0.0.1:{port}", f"--data-dir={home}/data"], env, home / "log")
        stack.enter_context(server)
        stack.callback(server.kill)
        self.cluster = Cluster(binary, server.pid, home, env, api=port, ingress=0, token="")
        self.cluster.dhow("push", str(GUESTS / "ledger.wasm"), "ledger:1")
        self.cluster.dhow("push", str(GUESTS / "spin_stores.wasm"), "sql:1")
        self.agents = [Agent(stack, self.cluster, f"n{number}") for number in range(agents)]

    def get(self, *args: str) -> Any:
        return json.loads(self.cluster.dhow("get", *args, "-o", "json"))

    def written_bytes(self) -> int:
        return sum(agent.disk.written_bytes() for agent in self.agents)

    def back_up(self) -> None:
        self.cluster.dhow("backup", str(self.cluster.home / "backup"), "--volumes")


class Ledger:
    """The guest `tests/guests/ledger` with a claim, on the first agent if that works.

    The guest opens its database for each request. A second container can keep a connection open, as a server does.
    """

    def __init__(self, nodes: Nodes, name: str, storage_class: str, size: str, *, stays_open: bool = False) -> None:
        self.nodes = nodes
        self.name = name
        self.is_replicated = storage_class == "replicated"
        request = {"requests": {"storage": size}}
        claim = {"storageClassName": storage_class, "accessModes": ["ReadWriteOnce"], "resources": request}
        first = {"key": "kubernetes.io/hostname", "operator": "In", "values": [nodes.agents[0].name]}
        preferred = [{"weight": 100, "preference": {"matchExpressions": [first]}}]
        mounts = [{"name": "default", "mountPath": "/data"}]
        containers = [{"name": "main", "image": "ledger:1", "volumeMounts": mounts}]
        if stays_open:
            args = ["sql", "default", "CREATE TABLE IF NOT EXISTS held (one)", ".hang"]
            containers.append({"name": "connection", "image": "sql:1", "args": args, "volumeMounts": mounts})
        spec = {
            "affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}},
            "containers": containers,
            "volumes": [{"name": "default", "persistentVolumeClaim": {"claimName": name}}],
        }
        nodes.cluster.apply([manifest("v1", "PersistentVolumeClaim", name, spec=claim), *served(name, spec)])
        self.port = nodes.cluster.node_port(name)
        self.volume = str(nodes.get("pvc", name)["spec"]["volumeName"])

    def wait(self) -> None:
        wait_for(self.name, lambda: [self.call("/rows")])
        wait_for(f"the copy of {self.name}", lambda: not self.is_replicated or self.is_in_sync())

    def call(self, path: str) -> str:
        address = self.nodes.agents[0].address
        with contextlib.closing(http.client.HTTPConnection(address, self.port, timeout=TIMEOUT_SECONDS)) as guest:
            guest.request("GET", path)
            response = guest.getresponse()
            text = response.read().decode()
        if response.status != http.HTTPStatus.OK:
            raise OSError(f"{self.name}{path}: {text}")
        return text

    def record(self) -> Any:
        return json.loads(self.nodes.get("pv", self.volume)["metadata"]["annotations"]["dhow.dev/replication"])

    def is_in_sync(self) -> bool:
        return len(self.record()["inSync"]) == len(self.nodes.agents)

    def primary(self) -> Agent:
        name = self.record()["primary"] if self.is_replicated else self.nodes.agents[0].name
        return next(agent for agent in self.nodes.agents if agent.name == name)

    def database(self) -> Path:
        return next((self.primary().data / "volumes" / self.volume).rglob("*.db"))

    def add_files(self, count: int) -> None:
        """Unpacks files of 1 KiB in the container."""
        archive = io.BytesIO()
        with tarfile.open(fileobj=archive, mode="w") as tar:
            for number in range(count):
                entry = tarfile.TarInfo(f"{number // FILES_PER_FOLDER}/file-{number}")
                entry.size = 1024
                tar.addfile(entry, io.BytesIO(os.urandom(entry.size)))
        cluster = self.nodes.cluster
        words = [cluster.binary, "exec", "-i", f"deployment/{self.name}", "--", "tar", "-xf", "-", "-C", "/data"]
        subprocess.run(words, input=archive.getvalue(), env=cluster.env, check=True)
