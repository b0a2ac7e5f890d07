"""Reads the versions, hashes and sources that a project has locked."""

import dataclasses
import json
import re
import tomllib
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import unquote

from . import sources
from .system import BUILD, Failure, package, read

LOCKS = ("uv.lock", "poetry.lock", "pdm.lock", "pylock.toml")
# It pins the dependencies of a pyproject.toml, but no tool keeps the two in step.
BESIDE = "requirements.txt"
OWN = "the requirements"
REQUESTED = ("ref", "reference", "requested-revision")
HASH = re.compile(r"""sha256(?::|['"]: ['"])([0-9a-f]{64})""")
PINNED = re.compile(r"[\w.-]+(?:\[.*?])?\s*===?\s*([^\s;,*]+)(?![^\s;])(.*)")
LOCATED = re.compile(r"([\w.-]+)\s*(\[.*?])?\s*@\s*(\S+)")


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
    # Both are empty unless the file says where the package comes from.
    url: str = ""
    index: str = ""
    # The branches and tags for which the file has chosen the commit in `url`.
    revisions: tuple[str, ...] = ()


def of_project() -> list[Pin]:
    """Returns the pins of the requirements themselves, and those of the lock file."""
    text = read(BUILD / "requirements.txt")
    named = [read(BUILD / path) for path in re.findall(r"(?m)^-c (.+)", text)]
    own = _of_requirements("\n".join([text, *named]), OWN)
    file, rows = lock()
    if rows:
        return own + _of_lock(rows, file)
    pinned = read(BUILD / "pinned.txt")
    located = located_in(pinned) if pinned != text else []
    return own + _of_requirements(pinned, BESIDE) + located


def lock() -> tuple[str, list[Any]]:
    """Returns the name of the project's lock file, and its packages."""
    for file in LOCKS:
        content = tomllib.loads(read(file))
        if rows := content.get("package", content.get("packages")):
            return file, rows
    content = json.loads(read("Pipfile.lock") or "{}")
    urls = {it["name"]: it["url"] for it in content.get("_meta", {}).get("sources", [])}
    rows = [
        row | {"name": name, "index": urls.get(row.get("index"), "")}
        for name, row in content.get("default", {}).items()
    ]
    return ("Pipfile.lock" if rows else ""), rows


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


def located_in(text: str) -> list[Pin]:
    """Returns the requirements that have a URL or a folder instead of a version."""
    pins = []
    for line in text.splitlines():
        line = re.sub(r"^(-e|--editable)[\s=]*|\s--hash.*", "", line)
        place, _, marker = (part.strip() for part in line.partition(" ;"))
        if named := LOCATED.match(place):
            name, place = named[1], named[3]
        elif re.match(r"[\w-]*[./]|[\w+]+:", place) and not PINNED.match(place):
            place = re.sub(r"\[[^/]*]$", "", place)
            folder = sources.folder_of(place)
            egg = re.findall(r"[#&]egg=([\w.-]+)", place)
            name = (
                sources.name_in(folder) if folder else next(iter(egg), name_of(place))
            )
        else:
            continue
        url = sources.location(name, {"url": place}, Path(BESIDE)) or place
        pins += [located(package(name), url, marker, BESIDE)] if name else []
    return pins


def located(name: str, url: str, marker: str, file: str) -> Pin:
    line = f"{name} @ {url}" + (f" ; {marker}" if marker else "")
    return Pin(name, "", line, (), file, url)


def _of_lock(rows: list[Any], file: str) -> list[Pin]:
    """A package can have several versions, each for other platforms."""
    found = [(row, _pin(row, file)) for row in rows]
    pins = []
    for row, pin in found:
        # PDM repeats a package for its extras.
        if len({it.line for _, it in found if it.name == pin.name}) > 1:
            condition = _condition(row)
            if pin.url and not condition:
                raise Failure(f"{file} has several sources for `{pin.name}`")
            line = f"{pin.line} ; {condition}" if condition else pin.name
            pin = dataclasses.replace(pin, line=line)
        pins.append(pin)
    return pins


def _pin(row: Any, file: str) -> Pin:
    name = package(row["name"])
    version = row.get("version", "").lstrip("=")
    entry = _source(row, Path(file))
    url = sources.location(name, entry, Path(file)) or ""
    if not url and not version:
        raise sources.unknown(name, ", ".join(row), Path(file))
    hashes = tuple(f"sha256:{it}" for it in HASH.findall(repr(row)))
    line = f"{name} @ {url}" if url else f"{name}=={version}"
    revisions = [entry[key] for key in REQUESTED if key in entry]
    revisions += map(unquote, re.findall(r"[?&]\w+=([^&#]+)", entry.get("git", "")))
    index = entry.get("index", "")
    return Pin(name, version, line, hashes, file, url, index, tuple(revisions))


def _source(row: Any, file: Path) -> Any:
    """Returns a row's source, with the keys of a manifest."""
    match row:
        case {"source": {"registry": url} | {"type": "legacy", "url": url}}:
            return {"index": url}
        case {"source": {"type": "git"} as source} | {"vcs": {"type": "git"} as source}:
            return source | {"git": source.get("url") or source["path"]}
        case {"source": {"type": "directory" | "file" | "url"} as source}:
            return source
        case {"source": {"type": kind}} | {"vcs": {"type": kind}}:
            raise sources.unknown(row["name"], kind, file)
        case {"source": source} | {"directory": source} | {"archive": source}:
            if not sources.location(row["name"], source, file):
                raise sources.unknown(row["name"], ", ".join(source), file)
            return source
    return row


def _condition(row: Any) -> str:
    found = row.get("resolution-markers") or row.get("markers") or row.get("marker")
    if isinstance(found, dict):
        found = found.get("main")
    markers = [found] if isinstance(found, str) else found or []
    # The resolver knows no extras or groups of the project.
    usable = all(not re.search(r"\b(extras?|dependency_groups)\b", m) for m in markers)
    return " or ".join(f"({marker})" for marker in markers) if usable else ""
