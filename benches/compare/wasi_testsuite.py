"""An adapter for the runner of WebAssembly/wasi-testsuite, which runs each test as a Pod of the current cluster.

The runner imports this file, and then starts it once for each test, in place of a runtime.
"""

import contextlib
import io
import json
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from pathlib import Path
from typing import Any, TextIO

SERVER_VARIABLE = "HTTP_SERVER_MAIN"


def get_name() -> str:
    return "dhow"


def get_version() -> str:
    return output("dhow", "--version").split()[1]


def get_wasi_versions() -> list[str]:
    return ["wasm32-wasip1", "wasm32-wasip3"]


def get_wasi_worlds() -> list[str]:
    return ["wasi:cli/command", "wasi:http/service"]


def get_timeout_seconds() -> float:
    return 120


def compute_argv(
    path: str, settings: tuple[list[str], dict[str, str], Path | None], proposals: list[str], world: str, version: str
) -> list[str]:
    args, env, root = settings
    test = {"path": path, "args": args, "env": env, "root": root and str(root), "world": world}
    return [sys.executable, __file__, "--test", json.dumps(test)]


def run(test: dict[str, Any], stack: contextlib.ExitStack) -> int:
    name = f"wasi-{os.getpid()}"
    output("dhow", "push", test["path"], f"{name}:1")
    if server := test["env"].get(SERVER_VARIABLE):
        test["env"][SERVER_VARIABLE] = relay(server)
    root = None
    if test["root"]:
        root = stack.enter_context(tempfile.TemporaryDirectory(dir=os.environ["WASI_HOST_PATH"]))
        shutil.copytree(test["root"], root, symlinks=True, dirs_exist_ok=True)
    output("dhow", "apply", "-f", "-", text=json.dumps(pod(name, test, root)))
    stack.callback(output, "kubectl", "delete", "pod", name, "--wait=false")
    wait_for(name, {"running", "terminated"})

    if test["world"] == "wasi:http/service":
        print(f"http://{forward(stack, name, '8080')}", file=sys.stderr, flush=True)
        with contextlib.suppress(KeyboardInterrupt):
            threading.Event().wait()
        return 0

    if has_input(test["path"]):
        # A log has only whole lines, and `attach` misses early output. So start the program again, with its streams.
        return subprocess.run(["kubectl", "exec", "-i", name, "--", name], check=False).returncode

    log = start(stack, "dhow", "logs", "-f", name)
    while text := os.read(log.fileno(), 1 << 16):
        # A test that listens prints its address, which is on the Pod's own loopback interface.
        if address := re.fullmatch(rb"127\.0\.0\.1:(\d+)\n", text):
            text = f"{forward(stack, name, address[1].decode())}\n".encode()
        sys.stdout.buffer.write(text)
        sys.stdout.buffer.flush()
    return int(wait_for(name, {"terminated"})["terminated"]["exitCode"])


def pod(name: str, test: dict[str, Any], root: str | None) -> dict[str, Any]:
    container = {
        "name": "test",
        "image": f"{name}:1",
        "args": test["args"],
        "env": [{"name": key, "value": value} for key, value in test["env"].items()],
        "stdin": has_input(test["path"]),
        "volumeMounts": [{"name": "root", "mountPath": "/"}] if root else [],
    }
    spec = {
        "restartPolicy": "Never",
        # The runner kills this process after a failed request, and the Pod then stays.
        "activeDeadlineSeconds": int(get_timeout_seconds()),
        "containers": [container],
        "volumes": [{"name": "root", "hostPath": {"path": root}}] if root else [],
    }
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


def wait_for(name: str, states: set[str]) -> dict[str, Any]:
    """Returns the container's state once it is one of `states`."""
    deadline = time.monotonic() + get_timeout_seconds()
    while time.monotonic() < deadline:
        status = json.loads(output("dhow", "get", "pod", name, "-o", "json"))["status"]
        state: dict[str, Any] = status.get("containerStatuses", [{}])[0].get("state", {})
        if states & state.keys():
            return state
        time.sleep(0.5)
    raise TimeoutError(f"pod `{name}` is not {' or '.join(states)}")


def has_input(path: str) -> bool:
    specification = Path(path).with_suffix(".json")
    operations = json.loads(specification.read_text()).get("operations", []) if specification.exists() else []
    return any(operation["type"] == "write" for operation in operations)


def forward(stack: contextlib.ExitStack, name: str, port: str) -> str:
    """Returns a local address for a port of the Pod."""
    lines = start(stack, "kubectl", "port-forward", name, f":{port}")
    return lines.readline().split()[2]


def relay(server: str) -> str:
    """Returns an address at which Pods reach a server that the runner has started on a random loopback port."""
    port = int(os.environ["WASI_LOOPBACK_PORT"])
    listener = socket.create_server(("127.0.0.1", port))
    host, server_port = server.split(":")

    def copy(source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                sink.sendall(data)
            sink.shutdown(socket.SHUT_WR)

    def accept() -> None:
        while True:
            client, _ = listener.accept()
            upstream = socket.create_connection((host, int(server_port)))
            for ends in ((client, upstream), (upstream, client)):
                threading.Thread(target=copy, args=ends, daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return f"host.dhow.internal:{port}"


def start(stack: contextlib.ExitStack, *words: str) -> TextIO:
    """Starts a program that ends with `stack` or with this process, and returns its output."""
    command = ["setpriv", "--pdeathsig=KILL", *words]
    process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True)
    stack.enter_context(process)
    stack.callback(process.kill)
    assert isinstance(process.stdout, io.TextIOWrapper)
    return process.stdout


def output(*words: str, text: str = "") -> str:
    done = subprocess.run(words, input=text, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"`{' '.join(words)}` failed: {done.stderr}")
    return done.stdout


# The runner first starts this file with `--version`, and requires that it prints nothing.
if __name__ == "__main__" and sys.argv[1:2] == ["--test"]:
    try:
        with contextlib.ExitStack() as cleanup:
            sys.exit(run(json.loads(sys.argv[2]), cleanup))
    except Exception:  # noqa: BLE001
        # Python's own exit code, 1, is the one that some tests expect.
        traceback.print_exc()
        sys.exit(125)
