"""Compares what a container costs with two `dhow` binaries: its files, its start, its requests and its memory."""

import argparse
import contextlib
import functools
import http.client
import json
import re
import shutil
import ssl
import statistics
import subprocess
import tempfile
import time
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

from compare import PROGRAM, Cluster, manifest, rate, report, served, start_cluster

ROOT = Path(__file__).resolve().parents[2]
PODS = "/api/v1/namespaces/default/pods"
TIMEOUT_SECONDS = 120
STARTS_PER_ROUND = 5
IDLE_HANDLERS = 500
# Each needs a new cluster, because a node reuses the memory that it has freed.
MEMORY_ROUNDS = 3
# The node returns free memory to the system in this time.
SETTLE_SECONDS = 5

Measure = Callable[[], float]


def make_images(folder: Path) -> None:
    """Fills the folders `files` and `hello-files`, each with a program and a small file."""
    for image in ("files", "hello-files"):
        (folder / image / "srv/a/b").mkdir(parents=True)
        (folder / image / "srv/a/b/small").write_text("x" * 100)
    shutil.copy(PROGRAM, folder / "hello-files")
    rustc = ["rustc", "--edition=2024", "--target=wasm32-wasip2", "-O", "-Cstrip=symbols"]
    subprocess.run([*rustc, ROOT / "benches/guests/files.rs", "-o", folder / "files/files.wasm"], check=True)


def start_with_images(stack: contextlib.ExitStack, binary: str, images: Path) -> Cluster:
    cluster = start_cluster(stack, binary)
    for source in [*images.iterdir(), ROOT / "tests/guests/ledger.wasm"]:
        cluster.dhow("push", str(source), f"{source.stem}:1")
    return cluster


def pod_spec(image: str) -> dict[str, Any]:
    container = {"name": "main", "image": f"{image}:1", "ports": [{"containerPort": 8080}]}
    return {"containers": [container], "terminationGracePeriodSeconds": 0}


def in_guest(image: str, path: str, cluster: Cluster) -> Measure:
    """Measures microseconds with a guest that has a claim, and that answers with a rate."""
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "500Mi"}}}
    spec = pod_spec(image)
    spec["volumes"] = [{"name": "default", "persistentVolumeClaim": {"claimName": image}}]
    spec["containers"][0]["volumeMounts"] = [{"name": "default", "mountPath": "/data"}]
    spec["containers"][0]["readinessProbe"] = {"tcpSocket": {"port": 8080}}
    cluster.apply([manifest("v1", "PersistentVolumeClaim", image, spec=claim), *served(image, spec)])
    port = cluster.node_port(image)

    def measure() -> float:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_SECONDS)) as guest:
            guest.request("GET", path)
            return 1e6 / float(guest.getresponse().read())

    return measure


def starts(image: str, cluster: Cluster) -> Measure:
    """Measures milliseconds. Another Pod keeps the program loaded."""
    cluster.apply(served(image, pod_spec(image)))
    cluster.node_port(image)
    context = ssl.create_default_context()
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    headers = {"Authorization": f"Bearer {cluster.token}", "Content-Type": "application/json"}

    def connect() -> contextlib.closing[http.client.HTTPSConnection]:
        api = http.client.HTTPSConnection("127.0.0.1", cluster.api, timeout=TIMEOUT_SECONDS, context=context)
        api.connect()
        return contextlib.closing(api)

    def start_one() -> float:
        name = f"one-{uuid.uuid4()}"
        with connect() as watch, connect() as api:
            watch.request("GET", f"{PODS}?watch=true&fieldSelector=metadata.name%3D{name}", headers=headers)
            events = watch.getresponse()
            begun = time.perf_counter()
            api.request("POST", PODS, json.dumps(manifest("v1", "Pod", name, spec=pod_spec(image))), headers)
            created = api.getresponse()
            text = created.read().decode()
            if created.status != http.HTTPStatus.CREATED or not any(map(is_ready, events)):
                raise RuntimeError(f"a Pod has not started: {text}")
            elapsed = time.perf_counter() - begun
            api.request("DELETE", f"{PODS}/{name}", headers=headers)
            api.getresponse().read()
        # The Pod's end must not delay the next start.
        time.sleep(0.03)
        return elapsed * 1000

    return lambda: statistics.median(start_one() for _ in range(STARTS_PER_ROUND))


def is_ready(event: bytes) -> bool:
    conditions = json.loads(event)["object"].get("status", {}).get("conditions", [])
    return any(condition["type"] == "Ready" and condition["status"] == "True" for condition in conditions)


def requests(image: str, cluster: Cluster) -> Measure:
    cluster.apply(served(image, pod_spec(image)))
    return functools.partial(rate, [f"http://127.0.0.1:{cluster.node_port(image)}/"])


def memory(image: str, binaries: list[str], images: Path) -> list[Measure]:
    """Measures the KiB that each further idle handler adds. The clusters of all rounds settle together."""
    with contextlib.ExitStack() as stack:
        clusters = [start_with_images(stack, binary, images) for binary in binaries * MEMORY_ROUNDS]

        def resident_kib(replicas: int) -> list[int]:
            for cluster in clusters:
                cluster.apply(served(image, pod_spec(image), replicas))
                cluster.node_port(image)
            time.sleep(SETTLE_SECONDS)
            statuses = [Path(f"/proc/{cluster.pid}/status").read_text() for cluster in clusters]
            return [int(re.findall(r"RssAnon:\s+(\d+)", status)[0]) for status in statuses]

        before = resident_kib(1)
        after = resident_kib(1 + IDLE_HANDLERS)
    figures = [(many - one) / IDLE_HANDLERS for one, many in zip(before, after, strict=True)]
    return [figures[side::2].pop for side in (0, 1)]


CASES: dict[str, tuple[str, Callable[[Cluster], Measure]]] = {
    "image-file": ("µs", functools.partial(in_guest, "files", "/read/srv/a/b")),
    "volume-file": ("µs", functools.partial(in_guest, "files", "/read/data/a/b")),
    "commit": ("µs", functools.partial(in_guest, "ledger", "/commits/300")),
    "journal": ("µs", functools.partial(in_guest, "files", "/journal/data")),
    "start": ("ms", functools.partial(starts, "hello")),
    "start-files": ("ms", functools.partial(starts, "hello-files")),
    "requests": ("a second", functools.partial(requests, "hello")),
    "requests-files": ("a second", functools.partial(requests, "hello-files")),
}
MEMORY_CASES = {"memory": "hello", "memory-files": "hello-files"}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", nargs=2, metavar="DHOW", help="the old binary and the new one")
    parser.add_argument("--rounds", type=int, default=8, help="pairs of runs for each case but memory; at least 2")
    parser.add_argument("--only", nargs="+", choices=[*CASES, *MEMORY_CASES], default=[*CASES, *MEMORY_CASES])
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        images = Path(folder)
        make_images(images)
        clusters = [start_with_images(stack, binary, images) for binary in args.binaries]
        for case in args.only:
            if case in CASES:
                unit, prepare = CASES[case]
                report(case, unit, args.rounds, [prepare(cluster) for cluster in clusters])
            else:
                report(case, "KiB", MEMORY_ROUNDS, memory(MEMORY_CASES[case], args.binaries, images))


if __name__ == "__main__":
    main()
