"""Builds a Python project. `dhow build` writes this file and runs it in the project.

Arguments replace the options that select componentize-py's world.
"""

import base64
import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

if sys.version_info < (3, 11):  # noqa: UP036
    sys.exit("error: the build needs Python 3.11 or newer as `python3`")

import tomllib

BUILD = Path(".dhow")
ENVIRONMENT = BUILD / "venv"
# The only part of the project that code can read during the build.
STAGE = BUILD / "stage"

# The adapter stands in for psycopg's binding to libpq, which is not a stable interface.
POSTGRES = ["psycopg>=3.1.8,<3.4", "scramp>=1.4,<2"]
# They are native, and pip would try to compile some of them.
UNUSED = {"psycopg-binary", "psycopg-c", "psycopg2", "psycopg2-binary", "uwsgi"}
LOCKS = ("uv.lock", "poetry.lock", "pdm.lock")


def main() -> None:
    settings = tomllib.loads(read(BUILD / "settings.toml")).get("app", {})
    entry = settings.get("entry")
    roots = module_roots(entry)
    install()
    stage()
    project = tomllib.loads(read("pyproject.toml"))
    scripts = project.get("tool", {}).get("poetry", {}).get("scripts", {})
    scripts |= project.get("project", {}).get("scripts", {})
    program = {"app": entry, "roots": roots, "scripts": scripts}
    (STAGE / "program.json").write_text(json.dumps(program))
    run(
        ENVIRONMENT / "bin/python",
        *("-I", ENVIRONMENT / "bin/componentize-py", "-q", "-d", BUILD / "wit"),
        *(sys.argv[1:] or ["-w", "dhow:program/python"]),
        *("--import-interface-name", "wasi:http/types@0.2.12=types"),
        *("--import-interface-name", "wasi:tls/types@0.2.0-draft=tls"),
        *("componentize", "-p", STAGE, "dhow_entry", "-o", BUILD / "app.wasm"),
    )
    sys.stderr.write(read(STAGE / "remarks.txt"))


def read(path: str | Path) -> str:
    return Path(path).read_text("utf-8-sig") if os.path.exists(path) else ""


def run(*command: str | Path) -> None:
    environment = os.environ | {"VIRTUAL_ENV": str(ENVIRONMENT.absolute())}
    if status := subprocess.run(command, env=environment, check=False).returncode:
        sys.exit(status)


def module_roots(entry: str | None) -> list[str]:
    """Returns the project's directories on the module path."""
    roots = [Path(), *Path().glob("src")]
    if entry:
        module = entry.partition(":")[0].replace(".", "/")
        found = (
            root
            for root in [*roots, *sorted(Path().glob("[!.]*/"))]
            if (root / f"{module}.py").is_file() or (root / module).is_dir()
        )
        # Otherwise it is in a dependency, or the adapter reports that it is missing.
        roots.insert(0, next(found, Path()))
    return list(dict.fromkeys(root.as_posix() for root in roots))


def package(requirement: str) -> str:
    name = re.split(r"[^\w.-]", requirement.strip(), maxsplit=1)[0]
    return re.sub(r"[-_.]+", "-", name).lower()


def install() -> None:
    """Creates the environment anew whenever the dependencies have changed."""
    lines = read(BUILD / "requirements.txt").splitlines()
    names = set(map(package, lines))
    pins = re.findall(r"(?m)^\w.*", read(BUILD / "tools.txt"))
    tools = [pin for pin in pins if package(pin) not in names]
    tools += POSTGRES if any(name.startswith("psycopg") for name in names) else []
    # The program has no other source of time zones.
    tools.append("tzdata")
    wanted = "".join(
        re.sub(r"(?i)^psycopg\[.*?]", "psycopg", line) + "\n"
        for line in lines
        if package(line) not in UNUSED
    )
    locked = "".join(f"{name}=={version}\n" for name, version in locked_versions())
    stamp = ENVIRONMENT / "installed.json"
    named = [read(BUILD / path) for path in re.findall(r"(?m)^-c (.+)", wanted)]
    state = json.dumps([sys.version, os.getcwd(), wanted, locked, named, tools])
    if read(stamp) == state:
        return
    print("installing the dependencies into", ENVIRONMENT, file=sys.stderr)
    run(sys.executable, "-I", "-m", "venv", "--clear", ENVIRONMENT)
    (BUILD / "wanted.txt").write_text(wanted, "utf-8")
    (BUILD / "locked.txt").write_text(locked, "utf-8")
    pip: list[str | Path] = [ENVIRONMENT / "bin/python", "-I", "-m", "pip", "install"]
    pip += ["--quiet", "--disable-pip-version-check", "--no-compile"]
    # With hashes, pip accepts no constraint or other package that lacks one.
    constraints = [] if "--hash" in wanted else ["-c", str(BUILD / "locked.txt")]
    if wanted.strip():
        run(*pip, "-r", BUILD / "wanted.txt", *constraints)
    run(*pip, *tools)
    stamp.write_text(state)


def locked_versions() -> Iterator[tuple[str, str]]:
    """Leaves it to pip if a lock file has several versions, for different platforms."""
    versions: dict[str, set[str]] = {}
    lock = next(filter(None, map(read, LOCKS)), "")
    for row in tomllib.loads(lock).get("package", []):
        if "version" in row:
            versions.setdefault(row["name"], set()).add(row["version"])
    for name, row in (
        json.loads(read("Pipfile.lock") or "{}").get("default", {}).items()
    ):
        if "version" in row:
            versions.setdefault(name, {row["version"].lstrip("=")})
    return ((name, *found) for name, found in versions.items() if len(found) == 1)  # type: ignore[misc]


def stage() -> None:
    shutil.rmtree(STAGE, ignore_errors=True)
    shutil.copytree(BUILD / "dhow_wasi", STAGE / "dhow_wasi")
    shutil.copy(BUILD / "app.py", STAGE / "dhow_entry.py")
    for text in BUILD.glob("dhow_wasi/*.base64"):
        (STAGE / f"_{text.stem}.abi3.so").write_bytes(base64.b64decode(read(text)))
    selected = subprocess.run(
        ["sh", BUILD / "select.sh"], stdout=subprocess.PIPE, check=False
    )
    if selected.returncode:
        sys.exit(selected.returncode)
    (STAGE / "app").mkdir()
    for path in map(os.fsdecode, selected.stdout.split(b"\0")[:-1]):
        (STAGE / "app" / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(path, STAGE / "app" / path)


if __name__ == "__main__":
    try:
        main()
    except (OSError, ValueError) as error:
        sys.exit(f"error: {error}")
