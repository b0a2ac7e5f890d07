"""Reads the versions and hashes that a project has locked."""

import json
import re
import tomllib
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .system import BUILD, package, read

LOCKS = ("uv.lock", "poetry.lock", "pdm.lock", "pylock.toml")
# It pins the dependencies of a pyproject.toml, but no tool keeps the two in step.
BESIDE = "requirements.txt"
HASH = re.compile(r"""sha256(?::|['"]: ['"])([0-9a-f]{64})""")
PINNED = re.compile(r"[\w.-]+(?:\[.*?])?\s*===?\s*([^\s;,*]+)(?![^\s;])(.*)")


@dataclass(frozen=True)
class Pin:
    name: str
    # Both are empty for a requirement that has only hashes.
    version: str
    # The constraint for the resolver.
    line: str
    # Each is `ALGORITHM:VALUE`.
    hashes: tuple[str, ...]
    file: str


def of_project() -> list[Pin]:
    """Returns the pins of the requirements themselves, and those of the lock file."""
    text = read(BUILD / "requirements.txt")
    named = [read(BUILD / path) for path in re.findall(r"(?m)^-c (.+)", text)]
    own = _of_requirements("\n".join([text, *named]), "the requirements")
    for file in LOCKS:
        lock = tomllib.loads(read(file))
        if rows := lock.get("package", lock.get("packages")):
            return own + _of_lock(rows, file)
    if rows := json.loads(read("Pipfile.lock") or "{}").get("default"):
        named = [row | {"name": name} for name, row in rows.items()]
        return own + _of_lock(named, "Pipfile.lock")
    return own + _of_requirements(read(BUILD / "pinned.txt"), BESIDE)


def name_of(requirement: str) -> str:
    """A requirement without a name may be the path or the URL of an archive."""
    word = requirement.split()[0]
    if found := re.search(r"([^/]+?)-\d[^/]*\.(whl|tar\.gz|zip)$", word):
        return package(word if "@" in word.partition("/")[0] else found[1])
    return package(word)


def _of_requirements(text: str, file: str) -> list[Pin]:
    pins = []
    for line in re.sub(r"\\\r?\n|(?<!\S)#.*", " ", text).splitlines():
        line, hashes = line.strip(), tuple(re.findall(r"--hash[= ](\S+)", line))
        if pinned := PINNED.match(line.partition("--hash")[0]):
            name, version = package(line), pinned[1]
            pins.append(
                Pin(name, version, f"{name}=={version}{pinned[2]}", hashes, file)
            )
        elif hashes:
            pins.append(Pin(name_of(line), "", "", hashes, file))
    return pins


def _of_lock(rows: list[Any], file: str) -> list[Pin]:
    """A package can have several versions, each for other platforms."""
    rows = [row for row in rows if "version" in row]
    names = [package(row["name"]) for row in rows]
    pins = []
    for name, row in zip(names, rows, strict=True):
        version, source = row["version"].lstrip("="), row.get("source", {})
        line = f"{name}=={version}"
        if "git" in source:
            url, _, commit = source["git"].partition("#")
            inner = re.search(r"[?&](subdirectory=[^&]+)", url)
            line = f"{name} @ git+{url.partition('?')[0]}@{commit}"
            line += f"#{inner[1]}" if inner else ""
        elif path := source.get("path", source.get("directory")):
            line = f"{name} @ {Path(path).absolute().as_uri()}"
        if names.count(name) > 1:
            condition = _condition(row)
            line = f"{line} ; {condition}" if condition else name
        pins.append(
            Pin(
                name,
                version,
                line,
                tuple(f"sha256:{it}" for it in HASH.findall(repr(row))),
                file,
            )
        )
    return pins


def _condition(row: Any) -> str:
    found = row.get("resolution-markers") or row.get("markers") or row.get("marker")
    if isinstance(found, dict):
        found = found.get("main")
    markers = [found] if isinstance(found, str) else found or []
    # The resolver knows no extras or groups of the project.
    usable = all(not re.search(r"\b(extras?|dependency_groups)\b", m) for m in markers)
    return " or ".join(f"({marker})" for marker in markers) if usable else ""
