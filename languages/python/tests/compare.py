"""Runs the programs in `edge` natively and in Pods, and compares what they do.

Usage, in a deployed copy of that folder: compare.py server | bridge MQTT_PORT CA SERIAL_LINK
"""

import contextlib
import json
import os
import pty
import socket
import subprocess
import sys
import tempfile
import threading
import time
import tty
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection

from websockets.sync.client import connect

# Includes the compilation of the program on a busy machine.
TIMEOUT = 400
UPLOAD = (
    b'--x\r\nContent-Disposition: form-data; name="file"; filename="a.bin"\r\n\r\n'
    + bytes(range(256)) * 6000
    + b"\r\n--x--\r\n"
)
REQUESTS = [
    ("/items", b'{"name": "tea", "price": "2.5"}'),
    ("/items", b'{"name": "t", "price": 0}'),
    ("/items", b"{"),
    ("/items", b"[" * 200_000),
    ("/json", b"[" * 200_000),
    ("/json", b'{"a":' * 200_000),
    ("/json", b"[" * 200 + b"]" * 200),
    ("/upload", UPLOAD),
    *((path, None) for path in ("/items/1", "/items/2", "/items/x", "/state")),
    *(
        (path, None)
        for path in ("/threads", "/back", "/late", "/openapi.json", "/absent")
    ),
    *((path, None) for path in ("/locals", "/executor", "/lock", "/search")),
    ("/refused", None),
    *[("/count", None)] * 130,
]


def eventually(attempt):
    end = time.monotonic() + TIMEOUT
    while time.monotonic() < end:
        with contextlib.suppress(OSError, subprocess.CalledProcessError):
            if result := attempt():
                return result
        time.sleep(0.3)
    raise TimeoutError(dhow("logs", "-l", "app", "--all-containers"))


def dhow(*args, **options):
    return subprocess.check_output(["dhow", *args], text=True, **options)


def apply(kind, name, **fields):
    metadata = {"name": name, "labels": {"app": name}}
    manifest = {"apiVersion": "v1", "kind": kind, "metadata": metadata, **fields}
    dhow("apply", "-f", "-", input=json.dumps(manifest))


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def request(address, path, body=None):
    kind = "multipart/form-data; boundary=x" if body == UPLOAD else "application/json"
    with contextlib.closing(HTTPConnection(*address, timeout=TIMEOUT)) as connection:
        connection.request(
            "POST" if body else "GET", path, body, {"content-type": kind}
        )
        answer = connection.getresponse()
        kind, content = answer.getheader("content-type"), answer.read()
        # The order of a row's keys follows the seed of `hash`.
        return path, answer.status, json.loads(content) if "json" in kind else content


@contextlib.contextmanager
def running(*command, **variables):
    with subprocess.Popen(
        command, env=os.environ | variables, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def read_until(process, start):
    lines = []
    for line in process.stdout:
        lines.append(line)
        if line.startswith(start):
            return lines
    raise EOFError("".join(lines))


@contextlib.contextmanager
def pod(name, port, *containers):
    """Yields the address of a node port, and a process that prints the Pod's log."""
    for container in containers:
        variables = container["env"].items()
        container["env"] = [{"name": k, "value": v} for k, v in variables]
        container["image"] = "edge"
    service = {"type": "NodePort", "selector": {"app": name}, "ports": [{"port": port}]}
    apply("Service", name, spec=service)
    volumes = [{"name": "ca", "configMap": {"name": "ca", "optional": True}}]
    spec = {"containers": containers, "restartPolicy": "Never", "volumes": volumes}
    apply("Pod", name, spec=spec)

    def host():
        status = json.loads(dhow("get", "pod", name, "-o", "json"))["status"]
        return status["phase"] != "Pending" and status["hostIP"]

    ports = json.loads(dhow("get", "service", name, "-o", "json"))["spec"]["ports"]
    address = eventually(host), ports[0]["nodePort"]
    with running("dhow", "logs", "-f", name, "-c", containers[0]["name"]) as log:
        yield address, log


def burst(address):
    """More requests arrive at once than SQLAlchemy's pool has connections."""
    clients = [HTTPConnection(*address, timeout=TIMEOUT) for _ in range(36)]
    for path in ("/absent", "/items/1"):
        for client in clients:
            client.request("GET", path)
        answers = [
            (it.status, len(it.read()))
            for it in map(HTTPConnection.getresponse, clients)
        ]
    for client in clients:
        client.close()
    return answers


def visit_server(address, log, stop):
    eventually(lambda: request(address, "/docs"))
    seen = [request(address, path, body) for path, body in REQUESTS]
    seen.append(burst(address))
    with connect(f"ws://{address[0]}:{address[1]}/socket", proxy=None) as websocket:
        websocket.send("hello")
        seen.append(websocket.recv())
    with ThreadPoolExecutor() as pool:
        slow = pool.submit(request, address, "/slow")
        read_until(log, "slow request")
        stop()
        return [*seen, read_until(log, "closed")[-1], slow.result()]


def server():
    port = free_port()
    command = [sys.executable, "-m", "uvicorn", "main:app", f"--port={port}"]
    with (
        tempfile.TemporaryDirectory() as folder,
        running(*command, "--no-access-log", DATABASE=f"{folder}/a.db") as native,
    ):
        expected = visit_server(("127.0.0.1", port), native, native.terminate)
    variables = {"DATABASE": "/tmp/a.db", "PORT": "8080"}
    container = {"name": "main", "args": ["--no-access-log"], "env": variables}
    with pod("server", 8080, container) as (address, log):
        delete = ("delete", "pod", "server", "--no-wait")
        return expected, visit_server(address, log, lambda: dhow(*delete))


def visit_bridge(address, log, stop):
    lines = read_until(log, "waiting")
    page = eventually(lambda: request(address, "/metrics"))[2].splitlines()
    stop()
    lines += read_until(log, "stopped")
    # pymodbus complains until the device listens.
    lines = [line for line in lines if "onnect" not in line or "received" in line]
    return lines + [line for line in page if line.startswith(b"readings_total")]


def bridge(mqtt_port, ca, link):
    meter, line = pty.openpty()
    tty.setraw(line)
    os.symlink(os.ttyname(line), link)

    def answer():
        while True:
            os.write(meter, os.read(meter, 100).upper())

    threading.Thread(target=answer, daemon=True).start()
    metrics = free_port()
    variables = {
        "METRICS_PORT": str(metrics),
        "MODBUS_PORT": str(free_port()),
        "MQTT_HOST": "127.0.0.1",
        "MQTT_PORT": mqtt_port,
        "SERIAL_PORT": link,
        "SSL_CERT_FILE": ca,
    }
    with (
        running(sys.executable, "device.py", **variables),
        running(sys.executable, "bridge.py", **variables) as native,
    ):
        expected = visit_bridge(("127.0.0.1", metrics), native, native.terminate)
    variables |= {"MQTT_HOST": "host.dhow.internal", "SERIAL_PORT": "/dev/meter"}
    variables["SSL_CERT_FILE"] = "/ca/ca.crt"
    with open(ca) as file:
        data = {"ca.crt": file.read()}
    apply("ConfigMap", "ca", data=data)
    containers = [
        {"name": name, "command": ["python", f"{name}.py"], "env": variables}
        for name in ("bridge", "device")
    ]
    containers[0]["resources"] = {"limits": {"serial.dhow.dev/meter": "1"}}
    containers[0]["volumeMounts"] = [{"name": "ca", "mountPath": "/ca"}]
    with pod("bridge", metrics, *containers) as (address, log):
        delete = ("delete", "pod", "bridge", "--no-wait")
        return expected, visit_bridge(address, log, lambda: dhow(*delete))


if __name__ == "__main__":
    native, in_pod = {"server": server, "bridge": bridge}[sys.argv[1]](*sys.argv[2:])
    for expected, found in zip(native, in_pod, strict=True):
        assert expected == found, f"natively: {expected}\nin a Pod: {found}"
