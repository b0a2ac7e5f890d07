"""Runs a row natively in a mount namespace, or in the cluster."""

import errno
import json
import shlex
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

from builds import Build
from rows import IMAGE_FILES, IMAGE_LINKS, KEYS, UPDATED_KEYS, Mount, Row

# The operations of each actor of a row.
Scripts = dict[int, list[str]]

PROJECTED = ("config", "secret")
HOST_NAME = "facts"
SYSTEM_FOLDERS = ("/dev", "/lib", "/lib64", "/proc", "/usr")
WASI_ERRORS = {
    2: "EACCES",
    6: "EAGAIN",
    8: "EBADF",
    10: "EBUSY",
    20: "EEXIST",
    28: "EINVAL",
    31: "EISDIR",
    32: "ELOOP",
    44: "ENOENT",
    52: "ENOSYS",
    54: "ENOTDIR",
    55: "ENOTEMPTY",
    63: "EPERM",
    69: "EROFS",
    75: "EXDEV",
}


def add_image_files(root: Path) -> None:
    for name, text in IMAGE_FILES.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    for name, target in IMAGE_LINKS.items():
        (root / name).symlink_to(target)


def mounts_of(row: Row, actor: int) -> list[Mount]:
    return [mount for mount in row.mounts if actor or not mount.sub_path]


class Native:
    """Each actor is a process with a root directory of its own, and with bind mounts as a container runtime makes them."""

    ERRORS = errno.errorcode

    def __init__(self, name: str, row: Row, scripts: Scripts, build: Build, interpreter: Path | None) -> None:
        self.folder = Path("runs", name).absolute()
        self.row = row
        self.build = build
        self.interpreter = interpreter
        self.processes: list[subprocess.Popen[bytes]] = []
        self.project(KEYS)
        namespaces = ["--map-root-user", "--mount"]
        if row.variables is not None:
            namespaces += ["--uts", "--pid", "--kill-child"]
        for actor, script in sorted(scripts.items()):
            with (self.folder / f"{actor}.log").open("w") as log:
                command = ["unshare", *namespaces, "sh", "-ec", self.prepare(actor), "sh", *script]
                self.processes.append(subprocess.Popen(command, stdout=log, stderr=log))
            if actor == 0:
                self.processes[0].wait()

    def prepare(self, actor: int) -> str:
        """Creates a root directory, and returns the shell commands that enter it and start the program."""
        root = self.folder / f"root-{actor}"
        add_image_files(root)
        shutil.copytree("native", root / "app")
        for name in ("etc", "tmp"):
            (root / name).mkdir()
        # Each entry has a source, a target, and whether it is read-only.
        binds = [(Path(path), path, False) for path in SYSTEM_FOLDERS if Path(path).exists()]
        program = list(self.build.native)
        if self.interpreter:
            binds.append((self.interpreter.parents[1], "/run/runtime", False))
            program.insert(0, f"/run/runtime/bin/{self.interpreter.name}")
        for mount in sorted(mounts_of(self.row, actor)):
            is_projected = mount.volume in PROJECTED
            is_shared = is_projected or mount.volume == "claim"
            volume = self.folder / (mount.volume if is_shared else f"{mount.volume}-{max(actor, 1)}")
            volume.mkdir(exist_ok=True)
            binds.append((volume / mount.sub_path, mount.path, mount.read_only or is_projected))

        commands = [["mount", "--bind", str(root), str(root)]]
        for source, path, _ in binds:
            target = Path(f"{root}{path}")
            commands.append(["mkdir", "-p", str(target if source.is_dir() else target.parent)])
            commands += [] if source.is_dir() else [["touch", str(target)]]
            commands.append(["mount", "--rbind", str(source), str(target)])
        working_dir = self.row.working_dir or self.build.default_working_dir
        commands.append(["mkdir", "-p", f"{root}{working_dir}"])
        read_only = [path for _, path, is_read_only in binds if is_read_only] + ["/"] * self.row.read_only_root
        commands += [["mount", "-o", "remount,bind,ro", f"{root}{path}"] for path in read_only]
        variables = {"LD_LIBRARY_PATH": "/run/runtime/lib"}
        if self.row.variables is not None:
            (root / "etc/passwd").write_text("root:x:0:0:root:/:/sbin/nologin\n")
            commands.append([sys.executable, "-c", f"import socket; socket.sethostname({HOST_NAME!r})"])
            commands.append(["umask", "022"])
            variables |= {"HOME": "/", "HOSTNAME": HOST_NAME, **self.row.variables}
        enter = ["unshare", f"--root={root}", f"--wd={working_dir}"]
        commands.append(["exec", *enter, "/usr/bin/env", "-i", *map("=".join, variables.items()), *program])
        return "\n".join(map(shlex.join, commands)) + ' "$@"'

    def project(self, keys: dict[str, str]) -> None:
        """Writes the ConfigMap and the Secret as the kubelet does."""
        for volume in (self.folder / name for name in PROJECTED):
            version = volume / f"..{keys['key']}"
            version.mkdir(parents=True)
            for key, text in keys.items():
                (version / key).write_text(text)
                if not (volume / key).is_symlink():
                    (volume / key).symlink_to(f"..data/{key}")
            previous = (volume / "..data").resolve()
            (volume / "..data_tmp").symlink_to(version.name)
            (volume / "..data_tmp").rename(volume / "..data")
            if previous.name != "..data":
                shutil.rmtree(previous)

    def update(self) -> None:
        self.project(UPDATED_KEYS)

    def output(self, actor: int) -> str:
        return (self.folder / f"{actor}.log").read_text()

    def has_ended(self) -> bool:
        return all(process.poll() is not None for process in self.processes)

    def stop(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()


class InCluster:
    """Each actor is a container. The caller applies `objects`."""

    ERRORS = WASI_ERRORS

    def __init__(self, name: str, row: Row, scripts: Scripts, build: Build, image: str) -> None:
        self.name = name
        self.pods = [f"{name}-{actor}" for actor in scripts if actor]
        volumes = dict.fromkeys(mount.volume for mount in row.mounts)
        sources = {
            "config": {"configMap": {"name": name}},
            "secret": {"secret": {"secretName": name}},
            "claim": {"persistentVolumeClaim": {"claimName": name}},
        }

        def container(actor: int) -> dict[str, Any]:
            return {
                "name": f"actor-{actor}",
                "image": image,
                "args": [*build.arguments, *scripts[actor]],
                "env": [{"name": key, "value": value} for key, value in (row.variables or {}).items()],
                "workingDir": row.working_dir,
                "securityContext": {"readOnlyRootFilesystem": row.read_only_root},
                "volumeMounts": [
                    {"name": it.volume, "mountPath": it.path, "readOnly": it.read_only, "subPath": it.sub_path}
                    for it in mounts_of(row, actor)
                ],
            }

        self.objects = self.projected(KEYS) if volumes.keys() & PROJECTED else []
        if "claim" in volumes:
            claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Mi"}}}
            self.objects.append(manifest("PersistentVolumeClaim", name, spec=claim))
        for actor in filter(None, scripts):
            pod = {
                "hostname": HOST_NAME,
                "restartPolicy": "Never",
                "initContainers": [container(0)] if actor == 1 and 0 in scripts else [],
                "containers": [container(actor)],
                "volumes": [{"name": volume, **sources.get(volume, {"emptyDir": {}})} for volume in volumes],
            }
            self.objects.append(manifest("Pod", f"{name}-{actor}", spec=pod))

    def projected(self, keys: dict[str, str]) -> list[dict[str, Any]]:
        return [manifest("ConfigMap", self.name, data=keys), manifest("Secret", self.name, stringData=keys)]

    def update(self) -> None:
        apply(self.projected(UPDATED_KEYS))

    def output(self, actor: int) -> str:
        """Returns the log, or the reason why there is none."""
        command = ["dhow", "logs", f"{self.name}-{max(actor, 1)}", "-c", f"actor-{actor}"]
        return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False).stdout


def manifest(kind: str, name: str, **fields: Any) -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields}


def apply(objects: list[dict[str, Any]]) -> None:
    dhow("apply", "-f", "-", text="\n---\n".join(map(json.dumps, objects)))


def phases() -> dict[str, str]:
    pods = json.loads(dhow("get", "pods", "-o", "json"))["items"]
    return {pod["metadata"]["name"]: pod["status"]["phase"] for pod in pods}


def dhow(*arguments: str, text: str | None = None) -> str:
    return subprocess.check_output(["dhow", *arguments], input=text, text=True)
