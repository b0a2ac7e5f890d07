"""Installs the resolved packages for the program, and for the project's own tests.

A native package starts as its Python files from an ordinary wheel. Its extensions come
from a wheel for WASI, or from its Rust source. If neither works, the package stays without
them: many have a fallback in Python, and the others fail when the program imports them.
"""

import contextlib
import filecmp
import glob
import importlib.metadata
import json
import os
import re
import shutil
import sys
import tomllib
import zipfile
from collections.abc import Iterator
from pathlib import Path

from . import pins, rust, sources
from .downloads import download
from .indexes import Search
from .resolution import TARGET, Package, origin, resolve
from .system import BUILD, NEEDS_C, PYTHON, Failure, digest, package, read, say

ENVIRONMENT = BUILD / "venv"
# It has the layout of a virtual environment, in which componentize-py looks for packages.
PROGRAM = BUILD / "program"
SITE = PROGRAM / "lib/site-packages"
STAMP = PROGRAM / "installed.json"

TAG = "cp" + PYTHON.replace(".", "")
PURE = r"py[\w.]+-none-any"
LINUX = rf"(cp3\d+-abi3|{TAG}-{TAG}|py3-none)-[\w.]*manylinux[\w.]*x86_64"
WASI = rf"(cp3\d+-abi3|{TAG}-{TAG})-wasi[\w.]*"
# Requirements that name a folder of the project.
EDITABLE = r"(?m)^(?:-e|--editable)[\s=]*(?!\.\./)([\w.][^\s\[;]*)"


def editable_roots() -> list[Path]:
    """Their modules are packed as files of the project."""
    roots = (root for it in _editable() for root in (it, it / "src"))
    return [root for root in roots if root.is_dir()]


def _editable() -> list[Path]:
    found = re.findall(EDITABLE, read(BUILD / "requirements.txt"))
    return [Path(path) for path in found if os.path.isdir(path)]


def install(added: list[str]) -> dict[str, str]:
    """Returns the reason why each missing module is missing."""
    wanted = read(BUILD / "requirements.txt")
    named = [read(BUILD / path) for path in re.findall(r"(?m)^-c (.+)", wanted)]
    inputs = (wanted, named, added, pins.of_project(), sources.of_project())
    inputs_of_tools = (sys.version, rust.version(), read(BUILD / "tools.txt"))
    known = digest(os.getcwd(), inputs, inputs_of_tools, read(BUILD / "pinned.txt"))
    result = json.loads(read(STAMP) or "{}")
    state = digest(known, _state_of(result.get("folders", [])))
    if result.get("state") != state or not ENVIRONMENT.exists():
        say(f"installing the dependencies into {SITE}")
        shutil.rmtree(PROGRAM, ignore_errors=True)
        SITE.mkdir(parents=True)
        found, search = resolve(added)
        local = [
            os.path.relpath(it) for item in found.values() if (it := item.folder())
        ]
        with _without_leftovers(local):
            _install_for_host(found, search)
            incomplete = _install(found, search)
        state = digest(known, _state_of(local))
        result = {"state": state, "folders": local, "missing": {}, "warnings": []}
        for item, problem, modules in incomplete:
            is_known, advice = _knowledge(item.name)
            reason = f"{origin(item, found)} {problem}. {advice}".strip()
            result["missing"] |= dict.fromkeys(modules, reason)
            if is_known or problem != NEEDS_C:
                result["warnings"].append(reason)
        STAMP.write_text(json.dumps(result))
    for warning in result["warnings"]:
        say(f"warning: {warning}")
    return dict(result["missing"])


def _state_of(folders: list[str]) -> list[object]:
    """Returns what decides the installed copies of local packages."""
    state: list[object] = []
    for folder in map(Path, folders):
        state += [
            read(folder / it) for it in ("pyproject.toml", "setup.cfg", "setup.py")
        ]
        if folder != Path() and folder not in _editable():
            files = sorted([*folder.glob("[!.]*/**/*.py"), *folder.glob("*.py")])
            state += [f"{it} {it.stat().st_mtime_ns}" for it in files]
            state += sorted(it for it in _withheld_in(folder) if it.suffix != ".pyc")
    return state


@contextlib.contextmanager
def _without_leftovers(folders: list[str]) -> Iterator[None]:
    """setuptools copies a package into its folder `build`, with the ignored files."""
    before = _copies(folders)
    try:
        yield
    finally:
        for file in _copies(folders) - before:
            file.unlink()


def _copies(folders: list[str]) -> set[Path]:
    patterns = ("build/lib/**/*", "build/lib.*/**/*")
    found = (Path(it).glob(pattern) for it in folders for pattern in patterns)
    return {path for paths in found for path in paths if path.is_file()}


def _install_for_host(found: dict[str, Package], search: Search) -> None:
    search.uv("venv", "--clear", ENVIRONMENT)
    python = f"--python={ENVIRONMENT / 'bin/python'}"
    lines = [_requirement(item) for item in found.values()]
    lines += [] if "pip" in found else ["pip"]
    # A lock for another Python lacks this one's wheels, and compiling takes minutes.
    native = (it for it in found.values() if it.wheel(LINUX) and not it.wheel(PURE))
    lines += [f"--only-binary={item.name}" for item in native]
    try:
        search.uv("pip", "install", python, "-r", search.write("host.txt", lines))
    except Failure as error:
        (BUILD / "host.log").write_text(f"{error}\n", "utf-8")
        say(
            f"note: {ENVIRONMENT} stays empty, because this machine's Python cannot "
            f"have the program's packages (see {BUILD / 'host.log'})"
        )


def _install(
    found: dict[str, Package], search: Search
) -> list[tuple[Package, str, list[str]]]:
    """Returns each incomplete package, with its problem and the modules that it lacks."""
    install = ("pip", "install", "--no-deps", f"--target={SITE}", "-r")
    for_wasi = [it for it in found.values() if it.wheel(WASI)]
    others = [it for it in found.values() if it not in for_wasi]
    usual = [it for it in others if it.wheel(PURE) or it.wheel(LINUX)]
    search.uv(
        *install, search.write("wheels.txt", list(map(_requirement, usual))), *TARGET
    )
    incomplete = []
    for item in (it for it in others if it not in usual):
        try:
            # uv's cache does not notice changed modules in a folder.
            is_local = not item.version and not re.search(r"https?:|ssh:", item.line)
            fresh = ["--reinstall"] if is_local else []
            search.uv(*install, search.write("other.txt", [_requirement(item)]), *fresh)
        except Failure as error:
            if not item.version or "hash mismatch" in str(error).lower():
                raise
            log = PROGRAM / f"{item.name}.log"
            log.write_text(f"{error}\n", "utf-8")
            problem = (
                f"has no wheel for Python {PYTHON}, and its build failed (see {log})"
            )
            incomplete.append((item, problem, [item.name.replace("-", "_")]))
    for installed in list(importlib.metadata.distributions(path=[str(SITE)])):
        name = package(installed.name)
        item = found.setdefault(name, Package(name, installed.version, name, None))
        _remove_withheld(installed)
        modules, is_rust = _remove_extensions(installed)
        try:
            if modules and is_rust:
                libraries = rust.extensions(item, modules)
                shutil.copytree(libraries, SITE, dirs_exist_ok=True)
            elif modules:
                raise Failure(NEEDS_C)
        except Failure as problem:
            incomplete.append((item, str(problem), modules))
    for item in for_wasi:
        if wheel := item.wheel(WASI):
            with zipfile.ZipFile(download(wheel, item.hashes)) as archive:
                archive.extractall(SITE)
    # Its scripts have paths of this machine.
    shutil.rmtree(SITE / "bin", ignore_errors=True)
    return incomplete


def _requirement(item: Package) -> str:
    return item.line + "".join(f" --hash={it}" for it in item.hashes)


def _remove_withheld(installed: importlib.metadata.Distribution) -> None:
    """The copy of a local package may have files that Git or Docker ignores."""
    origin = json.loads(installed.read_text("direct_url.json") or "{}")
    folder = sources.folder_of(origin["url"]) if "dir_info" in origin else None
    if not folder:
        return
    withheld = _withheld_in(folder)
    names = {path.name for path in withheld}
    for file in (it for it in installed.files or [] if it.name in names):
        if any(path.parts[-len(file.parts) :] == file.parts for path in withheld):
            # The ignored file may be a test of that name, or an earlier build's copy.
            found = (
                Path(os.path.relpath(it)) for it in folder.rglob(glob.escape(str(file)))
            )
            kept = (
                it
                for it in found
                if it not in withheld and "/build/lib" not in f"/{it}"
            )
            if not any(filecmp.cmp(it, SITE / file, shallow=False) for it in kept):
                (SITE / file).unlink()


def _withheld_in(folder: Path) -> set[Path]:
    listed = map(Path, json.loads(read(BUILD / "withheld.json") or "{}"))
    return {it for it in listed if it.is_relative_to(os.path.relpath(folder))}


def _remove_extensions(
    installed: importlib.metadata.Distribution,
) -> tuple[list[str], bool]:
    """Returns the names of their modules, and whether they are written in Rust."""
    modules, is_rust = [], False
    for file in installed.files or []:
        path = SITE / file
        if not path.exists():
            continue
        if path.name == "direct_url.json":
            path.unlink()
        elif re.search(r"\.(so(\.\d+)*|dylib)$", path.name):
            content = path.read_bytes()
            if content.startswith(b"\0asm"):
                continue
            name = path.name.partition(".")[0]
            if f"PyInit_{name}".encode() in content or b"PyModExport_" in content:
                modules.append(".".join([*file.parts[:-1], name]))
                is_rust |= b"/rustc/" in content
            path.unlink()
    return sorted(modules), is_rust


def _knowledge(name: str) -> tuple[bool, str]:
    """Returns whether a package is known to fail, and what to use instead."""
    for row in tomllib.loads(read(BUILD / "libraries.toml")).get("library", []):
        if name in map(package, row["names"]) and row["status"] == "fails":
            advice = re.search(r"\b(In \w+, use|Use) .*", row["note"])
            return True, advice[0] if advice else ""
    return False, ""
