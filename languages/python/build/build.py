"""Builds a Python project. `dhow build` writes this file and runs it in the project.

Arguments replace the options that select componentize-py's world.
"""

import base64
import json
import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

if sys.version_info < (3, 11):  # noqa: UP036
    sys.exit("error: the build needs Python 3.11 or newer as `python3`")

import tomllib

# Python's option `-I` keeps this folder off the module path.
sys.path.append(os.path.dirname(__file__))
sys.dont_write_bytecode = True

from dhow_build import packages, rust, tools
from dhow_build.system import BUILD, Failure, read, say

# The only part of the project that code can read during the build.
STAGE = BUILD / "stage"
# The exit code by which `dhow doctor` tells a missing tool from a failure.
MISSING_TOOL = 127


def main() -> None:
    settings = tomllib.loads(read(BUILD / "settings.toml"))
    entry = settings.get("app", {}).get("entry")
    is_command = bool(entry) and " " in entry.partition(":")[0].strip()
    command = shlex.split(entry) if is_command else []
    module = module_of(command) if command else entry and entry.partition(":")[0]
    # The program has no other source of time zones.
    added = ["tzdata", "uvicorn"] if "uvicorn" in command[:3] else ["tzdata"]
    missing = packages.install(added)
    stage()
    project = tomllib.loads(read("pyproject.toml"))
    scripts = project.get("tool", {}).get("poetry", {}).get("scripts", {})
    scripts |= project.get("project", {}).get("scripts", {})
    program = {
        "app": None if command else entry,
        "command": command,
        "missing": missing,
        "module": module,
        "name": settings.get("name", Path.cwd().name),
        "roots": module_roots(module),
        "scripts": scripts,
    }
    (STAGE / "program.json").write_text(json.dumps(program))
    world = "dhow:program/command" if command else "dhow:program/python"
    if (packages.SITE / "serial/serialposix.py").exists():
        world += "-serial"
    else:
        # The project's own `wit` may have this package.
        for file in ("wit/serial.wit", "wit/deps/serial.wit"):
            (BUILD / file).unlink(missing_ok=True)
    componentize(sys.argv[1:] or ["-w", world])


def componentize(worlds: list[str]) -> None:
    done = subprocess.run(
        [
            tools.folder() / "python",
            *("-I", tools.folder() / "componentize-py", "-q", "-d", BUILD / "wit"),
            *worlds,
            *("--import-interface-name", "wasi:http/types@0.2.12=types"),
            *("--import-interface-name", "wasi:tls/types@0.2.0-draft=tls"),
            *("componentize", "-p", STAGE, "dhow_entry", "-o", BUILD / "app.wasm"),
        ],
        env=os.environ | {"VIRTUAL_ENV": str(packages.PROGRAM.absolute())},
        stderr=subprocess.PIPE,
        check=False,
    )
    if problem := read(STAGE / "problem.txt"):
        # The cause may pass, as with a failed download.
        packages.STAMP.unlink()
        if rust.NEEDS_RUST in problem:
            say(f"error: {problem}")
            sys.exit(MISSING_TOOL)
        raise Failure(problem)
    sys.stderr.buffer.write(done.stderr)
    if done.returncode:
        sys.exit(done.returncode)
    sys.stderr.write(read(STAGE / "remarks.txt"))


def module_of(command: list[str]) -> str | None:
    """Returns the module with which the program of a command starts."""
    match [word for word in command if word not in ("-u", "-B")]:
        case ["uvicorn", *words] | [_, "-m", "uvicorn", *words]:
            named = (word.partition(":") for word in words)
            return next((m for m, _, app in named if app[:1].isidentifier()), None)
        case [_, "-m", module, *_]:
            return str(module)
        case [_, script, *_] if not script.startswith("-"):
            if not os.path.isfile(script):
                raise Failure(f"dhow.toml: `entry` names the missing file {script}")
            return os.path.normpath(script).removesuffix(".py").replace("/", ".")
    return None


def module_roots(module: str | None) -> list[str]:
    """Returns the project's directories on the module path."""
    roots = [Path(), *Path().glob("src"), *packages.editable_roots()]
    if module:
        path = module.replace(".", "/")
        found = (
            root
            for root in [*roots, *sorted(Path().glob("[!.]*/"))]
            if (root / f"{path}.py").is_file() or (root / path).is_dir()
        )
        # Otherwise it is in a dependency, or the adapter reports that it is missing.
        roots.insert(0, next(found, Path()))
    return list(dict.fromkeys(root.as_posix() for root in roots))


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
    except (Failure, OSError, ValueError) as error:
        sys.exit(f"error: {error}")
