"""Reads where a project's packages come from, unless that is the user's usual index."""

import glob
import os
import re
import tomllib
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

from .system import BUILD, Failure, package, read

# The tools have different keys for the same thing. The most exact revision is first.
FOLDERS = ("path", "directory", "editable", "virtual")
REVISIONS = (
    "resolved_reference",
    "commit-id",
    "revision",
    "rev",
    "ref",
    "tag",
    "branch",
)
UNSUPPORTED = ("hg", "svn", "bzr")
PYPI = ("pypi.org", "pypi.python.org")


@dataclass(frozen=True)
class Index:
    url: str
    # uv finds the credentials in variables with this name.
    name: str = ""
    # Whether it is a plain list of files, as for `--find-links`.
    is_flat: bool = False
    # Whether its files only join those of the indexes, as `--find-links` means.
    is_merged: bool = False


@dataclass
class Sources:
    # The index that replaces PyPI.
    default: Index | None = None
    # The indexes that precede it for all packages.
    general: list[Index] = field(default_factory=list)
    # The indexes that are meant only for some packages.
    special: list[Index] = field(default_factory=list)
    # The only index of a package.
    indexes: dict[str, Index] = field(default_factory=dict)
    # The URLs of a package, each with its marker.
    locations: dict[str, list[tuple[str, str]]] = field(default_factory=dict)
    # The folders of the project and of its workspace's members, by name.
    members: dict[str, Path] = field(default_factory=dict)
    # Whether the project takes nothing from the user's indexes, and only lists of files replace them.
    is_closed: bool = False

    def add(self, name: str, entry: Any, file: Path, known: list[Index]) -> None:
        """Adds a package's entry in a manifest."""
        if url := location(name, entry, file):
            marker = entry.get("marker", entry.get("markers", ""))
            self.locations.setdefault(package(name), []).append((url, marker))
        elif wanted := entry.get("index", entry.get("source")):
            found = next((it for it in known if it.name == wanted), None)
            if not found and wanted.lower() != "pypi":
                raise Failure(f"{file} lacks the index `{wanted}` of `{name}`")
            if found and not is_pypi(found.url):
                self.require(name, found)

    def override(self, requirement: str, file: Path) -> None:
        """Adds the URL of a requirement that applies to all packages, if it has one."""
        if found := re.match(r"([\w.-]+)[^@;]*@\s*(\S+)(?:\s+;(.*))?", requirement):
            marker = (found[3] or "").strip()
            self.add(found[1], {"url": found[2], "marker": marker}, file, [])

    def adopt(self, folder: Path, needed: list[str]) -> None:
        """Adds the indexes that a local package names for its dependencies, as uv does."""
        known, entries = _uv_of(Sources(), folder)
        for name, entry, file in entries:
            if name in needed and name not in self.indexes and "index" in entry:
                self.add(name, entry, file, known)

    def find(self, url: str, file: Path) -> Index:
        """Returns the index at a URL in a lock file, as the manifest describes it."""
        index = index_at(url, file)
        known = filter(None, [self.default, *self.general, *self.special])
        return next((it for it in known if _plain(it) == _plain(index)), index)

    def require(self, name: str, index: Index) -> None:
        self.indexes[package(name)] = index
        if index not in [self.default, *self.general, *self.special]:
            self.special.append(index)


def of_project() -> Sources:
    found = Sources()
    manifest = Path("pyproject.toml")
    tools = _table(manifest).get("tool", {})
    _add_uv(found)
    resolution = tools.get("pdm", {}).get("resolution", {})
    for name, value in resolution.get("overrides", {}).items():
        if ":" in value:
            found.override(f"{name} @ {value}", manifest)
    _add_poetry(found, tools.get("poetry", {}), manifest)
    for row in tools.get("pdm", {}).get("source", []):
        index = _index(row, manifest)
        if index.name == "pypi":
            found.default = index
        else:
            found.general.append(index)
    # Otherwise the dependencies are not those of the Pipfile.
    if not read(BUILD / "pinned.txt"):
        _add_pipenv(found, Path("Pipfile"))
    # The user's settings may name a mirror of PyPI.
    found.general = [it for it in found.general if not is_pypi(it.url)]
    if found.default and is_pypi(found.default.url):
        found.default = None
    if found.default and found.default.is_flat:
        found.general.append(found.default)
        found.default = None
        found.is_closed = True
    if found.is_closed:
        text = f"{read(BUILD / 'requirements.txt')}\n{read(BUILD / 'pinned.txt')}"
        links = re.findall(r"(?m)^(?:-f|--find-links)[\s=]*(.+)", text)
        found.general += [
            _index({"url": it, "format": "flat"}, manifest) for it in links
        ]
    return found


def location(name: str, entry: Any, file: Path) -> str | None:
    """Returns the URL in a manifest's or a lock file's entry, if it has one."""
    if kind := next((key for key in UNSUPPORTED if key in entry), None):
        raise unknown(name, kind, file)
    inner = entry.get("subdirectory")
    paths = (entry[key] for key in FOLDERS if isinstance(entry.get(key), str))
    if "git" in entry:
        # uv's lock file has the commit after `#`, and the subdirectory in the query.
        url, _, commit = entry["git"].removeprefix("git+").partition("#")
        url, _, query = url.partition("?")
        inner = inner or next(iter(re.findall(r"subdirectory=([^&]+)", query)), None)
        url = re.sub(r"^([\w.-]+@[\w.-]+):", r"ssh://\1/", url)
        revision = commit or next((entry[key] for key in REVISIONS if key in entry), "")
        url = f"git+{_absolute(url, file)}" + (f"@{revision}" if revision else "")
    elif place := entry.get("url") or entry.get("file") or next(paths, None):
        url = _absolute(place, file)
    else:
        return None
    return f"{url}#subdirectory={inner}" if inner else url


def unknown(name: str, kind: object, file: Path) -> Failure:
    return Failure(
        f"{file}: the source of `{name}` is of the unsupported kind `{kind}`\n"
        "hint: take the package from an index, a Git repository, a URL or a folder"
    )


def is_pypi(url: str) -> bool:
    return urlsplit(url).hostname in PYPI


def index_at(url: str, file: Path) -> Index:
    return _index({"url": url}, file)


def _plain(index: Index) -> str:
    """A lock file has no credentials."""
    return re.sub(r"//[^/]*@", "//", index.url).rstrip("/")


def _add_uv(found: Sources) -> None:
    known, entries = _uv_of(found, Path())
    for name, entry, file in entries:
        if entry.get("workspace") is True:
            if name not in found.members:
                raise Failure(f"{file}: `{name}` is not a member of the workspace")
            entry = entry | {"path": os.path.abspath(found.members[name])}
        if not {"git", "url", "path", "index"} & entry.keys():
            raise unknown(name, ", ".join(entry), file)
        found.add(name, entry, file, known)


def _uv_of(
    found: Sources, project: Path
) -> tuple[list[Index], list[tuple[str, Any, Path]]]:
    """Adds a project's settings, and returns its indexes and sources, with those of its workspace."""
    root, found.members = _workspace(project)
    known: list[Index] = []
    entries: dict[str, tuple[Any, Path]] = {}
    for folder in dict.fromkeys([project, root]):
        file = folder / "pyproject.toml"
        own = _table(file).get("tool", {}).get("uv", {})
        for name, entry in own.get("sources", {}).items():
            entries.setdefault(package(name), (entry, file))
        settings = own | _table(folder / "uv.toml")
        # Only `uv pip` reads this table, and it makes no lock file.
        if not (root / "uv.lock").exists():
            known += _add_uv_settings(found, settings.get("pip", {}), file)
        known += _add_uv_settings(found, settings, file)
    return known, [
        (name, entry, file)
        for name, (listed, file) in entries.items()
        for entry in (listed if isinstance(listed, list) else [listed])
        if "extra" not in entry and "group" not in entry
    ]


def _add_uv_settings(found: Sources, settings: Any, file: Path) -> list[Index]:
    """Returns the indexes among them."""
    for key in ("constraint-dependencies", "override-dependencies"):
        for requirement in settings.get(key, []):
            if isinstance(requirement, str):
                found.override(requirement, file)
    found.is_closed |= bool(settings.get("no-index"))
    rows = [
        *settings.get("index", []),
        *({"url": url} for url in settings.get("extra-index-url", [])),
        *({"url": url, "type": "find_links"} for url in settings.get("find-links", [])),
    ]
    if "index-url" in settings:
        rows.append({"url": settings["index-url"], "default": True})
    known = [_index(row, file) for row in rows]
    for row, index in zip(rows, known, strict=True):
        if row.get("default"):
            found.default = found.default or index
        elif not row.get("explicit"):
            found.general.append(index)
    return known


def _workspace(project: Path) -> tuple[Path, dict[str, Path]]:
    """Returns the root of a project's workspace, and the folders of its members."""
    start = project.resolve()
    for above in [start, *start.parents]:
        root = Path(os.path.relpath(above))
        tools = _table(root / "pyproject.toml").get("tool", {})
        # Rye and PDM have the same table as uv.
        tables = (tools.get(it, {}).get("workspace") for it in ("uv", "rye", "pdm"))
        table = next((it for it in tables if it is not None), None)
        if table is None:
            continue
        listed, excluded = (
            {it for pattern in table.get(key, []) for it in _glob(above, pattern)}
            for key in ("members", "exclude")
        )
        folders = (listed - excluded) | {above}
        if start in folders:
            return root, {name_in(folder): folder for folder in sorted(folders)}
        break
    return project, {name_in(start): start}


def is_namesake(name: str, declared: list[str]) -> bool:
    """Tells whether the project's own name stands for another package in its requirements."""
    manifest = _table(Path("pyproject.toml"))
    project = manifest.get("project", {})
    extras = set(map(package, project.get("optional-dependencies", {})))
    asked = [
        {package(it) for it in "".join(re.findall(r"\[(.*?)]", line)[:1]).split(",")}
        for line in declared
        if package(line) == name
    ]
    if asked:
        return not any(it & extras for it in asked)
    # A project with only a requirements.txt is not installed as a package.
    return "dependencies" not in (project or manifest.get("tool", {}).get("poetry", {}))


def _glob(root: Path, pattern: str) -> list[Path]:
    found = glob.glob(pattern, root_dir=root, recursive=True)
    return [Path(os.path.normpath(root / path)) for path in found]


def name_in(folder: Path) -> str:
    """Returns the name of the package in a folder, or nothing if only its build can tell."""
    manifest = _table(folder / "pyproject.toml")
    table = manifest.get("project") or manifest.get("tool", {}).get("poetry", {})
    return package(table.get("name", ""))


def _add_poetry(found: Sources, tool: Any, file: Path) -> None:
    """A primary source turns PyPI off, unless that is listed too."""
    rows = [{"url": f"https://{PYPI[0]}"} | row for row in tool.get("source", [])]
    known = [_index(row, file) for row in rows]
    primary = []
    for row, index in zip(rows, known, strict=True):
        priority = row.get(
            "priority", "secondary" if row.get("secondary") else "primary"
        )
        if priority in ("primary", "default"):
            primary.append(index)
        elif priority != "explicit" and not is_pypi(index.url):
            found.special.append(index)
    found.general += primary
    if primary and not any(is_pypi(it.url) for it in known):
        found.default = found.general.pop()
    for name, listed in tool.get("dependencies", {}).items():
        for entry in listed if isinstance(listed, list) else [listed]:
            if isinstance(entry, dict):
                found.add(name, entry, file, known)


def _add_pipenv(found: Sources, file: Path) -> None:
    """Pipenv searches only the first source, unless a package names another."""
    manifest = _table(file)
    known = [_index(row, file) for row in manifest.get("source", [])]
    found.default = found.default or next(iter(known), None)
    for name, entry in manifest.get("packages", {}).items():
        if isinstance(entry, dict):
            found.add(name, entry, file, known)


def _index(row: Any, file: Path) -> Index:
    if "url" not in row:
        raise Failure(f"{file}: the index `{row.get('name')}` has no `url`")
    url = _absolute(os.path.expandvars(row["url"]), file)
    folder = folder_of(url)
    has_files = bool(folder and [*folder.glob("*.whl"), *folder.glob("*.tar.gz")])
    is_merged = row.get("type") == "find_links"
    is_flat = row.get("format") == "flat" or is_merged or has_files
    return Index(url, row.get("name", ""), is_flat, is_merged)


def folder_of(url: str) -> Path | None:
    """Returns the folder on this machine that a URL or a path names."""
    parts = urlsplit(url)
    path = Path(unquote(parts.path) if parts.scheme else url)
    return path if parts.scheme in ("", "file") and path.is_dir() else None


def _absolute(place: str, file: Path) -> str:
    place = re.sub(r"^file:///\$\{PROJECT_ROOT\}/|^file:(?!/)", "", place)
    if re.match(r"[\w+]+://|file:", place):
        return place
    return Path(os.path.abspath(file.parent / place)).as_uri()


def _table(file: Path) -> dict[str, Any]:
    try:
        return tomllib.loads(read(file))
    except tomllib.TOMLDecodeError as error:
        raise Failure(f"{file}: {error}") from None
