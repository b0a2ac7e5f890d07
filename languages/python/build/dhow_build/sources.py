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
    """A member of a workspace inherits its indexes and sources."""
    root, members = _workspace()
    known: list[Index] = []
    entries: dict[str, tuple[Any, Path]] = {}
    for folder in dict.fromkeys([Path(), root]):
        file = folder / "pyproject.toml"
        own = _table(file).get("tool", {}).get("uv", {})
        for name, entry in own.get("sources", {}).items():
            entries.setdefault(package(name), (entry, file))
        settings = own | _table(folder / "uv.toml")
        rows = [
            *settings.get("index", []),
            *({"url": url} for url in settings.get("extra-index-url", [])),
            *({"url": url, "format": "flat"} for url in settings.get("find-links", [])),
        ]
        if "index-url" in settings:
            rows.append({"url": settings["index-url"], "default": True})
        for row in rows:
            known.append(_index(row, file))
            if row.get("default"):
                found.default = found.default or known[-1]
            elif not row.get("explicit"):
                found.general.append(known[-1])
    for name, (listed, file) in entries.items():
        for entry in listed if isinstance(listed, list) else [listed]:
            if "extra" in entry or "group" in entry:
                continue
            if entry.get("workspace") is True:
                if name not in members:
                    raise Failure(f"{file}: `{name}` is not a member of the workspace")
                entry = entry | {"path": os.path.abspath(members[name])}
            if not {"git", "url", "path", "index"} & entry.keys():
                raise unknown(name, ", ".join(entry), file)
            found.add(name, entry, file, known)


def _workspace() -> tuple[Path, dict[str, Path]]:
    """Returns the root of the project's uv workspace, and the folders of its members."""
    for above in [Path.cwd(), *Path.cwd().parents]:
        root = Path(os.path.relpath(above))
        tool = _table(root / "pyproject.toml").get("tool", {}).get("uv", {})
        if "workspace" not in tool:
            continue
        listed, excluded = (
            {
                it
                for pattern in tool["workspace"].get(key, [])
                for it in _glob(above, pattern)
            }
            for key in ("members", "exclude")
        )
        folders = (listed - excluded) | {above}
        if Path.cwd() in folders:
            return root, {name_in(folder): folder for folder in sorted(folders)}
        break
    return Path(), {name_in(Path()): Path()}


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
    is_flat = row.get("format") == "flat" or row.get("type") == "find_links"
    return Index(url, row.get("name", ""), is_flat or has_files)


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
