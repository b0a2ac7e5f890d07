"""Has uv choose the packages, as for the program's Python on Linux."""

import re
import tomllib
from dataclasses import dataclass, field
from pathlib import Path

from . import indexes, pins, sources
from .indexes import Search
from .system import BUILD, PYTHON, Failure, package, read, say

TARGET = ("--python-version", PYTHON, "--python-platform", "linux")
# The adapter stands in for psycopg's binding to libpq, which is not a stable interface.
PSYCOPG = "psycopg>=3.1.8,<3.4"
PSYCOPG_VERSIONS = re.compile(r"3\.(1\.([89]|\d\d)|[23](\.|$)).*")
# Tools, and native packages that their users can do without.
UNUSED = (
    *("componentize-py", "fastar", "httptools", "rignore", "uvloop", "uwsgi"),
    *("psycopg-binary", "psycopg-c", "psycopg2", "psycopg2-binary"),
    *("watchfiles", "zuvloop"),
)
# A repository and its revision.
GIT = re.compile(r"git\+(\w+://[^/]*/[^@#]*?)(?:\.git)?/?(?:@([^#]*))?(?:#.*)?")


@dataclass
class File:
    url: str
    sha256: str | None


@dataclass
class Package:
    name: str
    # It is empty for a package from a URL or a folder.
    version: str
    # The requirement that selects exactly this package.
    line: str
    # The package that requires it, unless the project does.
    parent: str | None
    # The hashes that a lock file permits. Without any, all files are permitted.
    hashes: tuple[str, ...] = ()
    wheels: list[File] = field(default_factory=list)
    source: File | None = None
    # All packages that require it.
    users: tuple[str, ...] = ()

    def folder(self) -> Path | None:
        """Returns the folder of a local package."""
        place = re.sub(r"^-e |^[\w.-]+ @ ", "", self.line)
        return None if self.version else sources.folder_of(place)

    def wheel(self, tags: str) -> File | None:
        pattern = re.compile(rf"-{tags}\.whl$")
        return next((it for it in self.wheels if pattern.search(it.url)), None)


def resolve(added: list[str]) -> tuple[dict[str, Package], Search]:
    """Returns the packages, and the indexes that have them."""
    text = indexes.OPTIONS.sub("", read(BUILD / "requirements.txt"))
    # Only the project's own folders are packed, so all others are installed as copies.
    text = re.sub(r"(?m)^(-e|--editable)[\s=]*(?=\w+\+|file:|/|\.\./)", "", text)
    named = sources.of_project()
    declared, locked = _locate(text.splitlines(), pins.of_project(), named)
    locked = _with_members(declared, locked, named)
    wanted = [*declared, *added]
    if any(package(line).startswith("psycopg") for line in wanted):
        wanted += ["psycopg", "scramp>=1.4,<2"]
    for pin in locked:
        # With hashes, any index can only give the same files.
        is_private = pin.index and not sources.is_pypi(pin.index)
        if is_private and not pin.hashes and pin.name not in named.indexes:
            named.require(pin.name, named.find(pin.index, Path(pin.file)))
    search = indexes.of_project(named)
    try:
        found = _compile(search, wanted, locked, [])
    except Failure:
        stale = _stale_pins(search, wanted, locked)
        if not stale:
            raise
        locked = [pin for pin in locked if pin not in stale]
        found = _compile(search, wanted, locked, [])
    if "psycopg" in found and not PSYCOPG_VERSIONS.fullmatch(found["psycopg"].version):
        say(f"warning: the program gets {PSYCOPG}, not {found['psycopg'].line}")
        locked = [pin for pin in locked if pin.name != "psycopg"]
        found = _compile(search, wanted, locked, [PSYCOPG])
    for item in found.values():
        if folder := item.folder():
            user = sources.name_in(folder)
            named.adopt(folder, [it.name for it in found.values() if user in it.users])
    search = indexes.of_project(named)
    places = {it.name: _indexes_of(it, found, declared, named) for it in found.values()}
    _add_files(search, [it for it in found.values() if places[it.name] is None])
    for listed in dict.fromkeys(it for it in places.values() if it is not None):
        own = [it for it in found.values() if places[it.name] == listed]
        try:
            _add_files(indexes.only(listed), own)
        except Failure as error:
            raise Failure(
                f"searching the index that the project names: {error}"
            ) from None
        for item in own:
            files = [*item.wheels, *filter(None, [item.source])]
            if all(it.sha256 for it in files):
                item.hashes = tuple(f"sha256:{it.sha256}" for it in files)
    for item in found.values():
        name = pins.name_of(item.line)
        _apply_lock(item, [pin for pin in locked if pin.name == name])
    _report_unlocked(declared, found)
    return found, search


def _indexes_of(
    item: Package,
    found: dict[str, Package],
    declared: list[str],
    named: sources.Sources,
) -> tuple[sources.Index, ...] | None:
    """Returns the only indexes from which a package may come, if the project limits them."""
    if item.name in named.indexes:
        return (named.indexes[item.name],)
    # The project cannot have provided for the packages that the build adds.
    first = found[_chain(item, found)[-1]]
    is_added = first.version and first.name not in map(package, declared)
    return tuple(named.general) if named.is_closed and not is_added else None


def _with_members(
    declared: list[str], locked: list[pins.Pin], named: sources.Sources
) -> list[pins.Pin]:
    """The name of the project or of a member means its folder, unless it has another source."""
    listed = [*pins.located_in("\n".join(declared)), *locked]
    settled = {pin.name for pin in listed if pin.url} | named.indexes.keys()
    for name, folder in named.members.items():
        if name in settled or not re.fullmatch(r"[a-z\d]+(-[a-z\d]+)*", name):
            continue
        others = [pin for pin in locked if pin.name != name]
        is_pinned = others != locked
        if folder == Path.cwd() and (is_pinned or sources.is_namesake(name, declared)):
            continue
        locked = [*others, pins.located(name, folder.as_uri(), "", "")]
    return locked


def _locate(
    wanted: list[str], locked: list[pins.Pin], named: sources.Sources
) -> tuple[list[str], list[pins.Pin]]:
    """Moves each package's URL into a pin. An outdated lock file cannot override it."""
    locations = dict(named.locations)
    lines = []
    for line in wanted:
        found = pins.LOCATED.match(line)
        if found and any(
            pin.file != pins.OWN and pin.name == package(line) for pin in locked
        ):
            marker = line.partition(";")[2].partition("--hash")[0].strip()
            url = sources.location(found[1], {"url": found[3]}, Path(pins.BESIDE))
            others = [it for it in locations.get(package(line), []) if marker]
            locations[package(line)] = [*others, (url or found[3], marker)]
            line = f"{found[1]}{found[2] or ''}{line[found.end() :].partition('--hash')[0]}"
        elif found:
            locations.pop(package(line), None)
        lines.append(line)
    for name, listed in locations.items():
        own = [pin for pin in locked if pin.name == name and pin.file != pins.OWN]
        if not all(any(_is_locked(url, pin) for pin in own) for url, _ in listed):
            locked = [pin for pin in locked if pin not in own]
            locked += [pins.located(name, *it, pins.OWN) for it in listed]
    return lines, locked


def _is_locked(url: str, pin: pins.Pin) -> bool:
    """A lock file has a commit in place of a repository's branch or tag."""
    wanted, locked = GIT.fullmatch(url), GIT.fullmatch(pin.url)
    if not wanted or not locked:
        return url == pin.url
    revision = wanted[2] or ""
    # Some lock files do not say what was asked for.
    is_named = (
        not pin.revisions or pin.revisions == (locked[2],) or revision in pin.revisions
    )
    if re.fullmatch(r"[0-9a-f]{40}", revision):
        is_named = False
    return wanted[1] == locked[1] and (
        is_named or (locked[2] or "").startswith(revision)
    )


def _report_unlocked(declared: list[str], found: dict[str, Package]) -> None:
    file, rows = pins.lock()
    locked = {package(row["name"]) for row in rows}
    for name in sorted(set(map(package, declared)) - locked) if file else []:
        if name in found and found[name].version:
            say(
                f"warning: the program gets {found[name].line}, which {file} lacks\n"
                "hint: update the lock file"
            )


def _chain(item: Package, found: dict[str, Package]) -> list[str]:
    """Returns a package's name, and those of the packages through which the project needs it."""
    chain = [item.name]
    while (parent := found[chain[-1]].parent) in found and parent not in chain:
        chain.append(str(parent))
    return chain


def origin(item: Package, found: dict[str, Package]) -> str:
    """Names a package, and the requirement that brings it."""
    chain = _chain(item, found)
    named = f"{item.name} {item.version}".strip()
    return f"{named} (required by {', for '.join(chain[1:])})" if chain[1:] else named


def _stale_pins(
    search: Search, wanted: list[str], locked: list[pins.Pin]
) -> list[pins.Pin]:
    """Returns the pins of a requirements.txt that the declared dependencies rule out.

    Hashes ask that nothing else be installed, so a pin with one is never given up.
    """
    loose = [
        pin for pin in locked if pin.file == pins.BESIDE and not (pin.hashes or pin.url)
    ]
    if not loose:
        return []
    # uv keeps the versions in its output file where it can.
    preferred = BUILD / "preferred.txt"
    preferred.write_text("\n".join(pin.line for pin in loose), "utf-8")
    kept = [pin for pin in locked if pin not in loose]
    found = _compile(search, wanted, kept, [], preferred)
    used = [pin for pin in loose if pin.name in found]
    stale = [pin for pin in used if not _is_same(pin.version, found[pin.name].version)]
    for pin in stale:
        say(
            f"warning: the program gets {found[pin.name].line}, because {pin.line} in "
            f"{pin.file} does not fit the declared dependencies on Python {PYTHON}"
        )
    return stale


def _compile(
    search: Search,
    wanted: list[str],
    locked: list[pins.Pin],
    overrides: list[str],
    output: Path | None = None,
) -> dict[str, Package]:
    lists = {
        "constraints": [pin.line for pin in locked],
        "excludes": UNUSED,
        "overrides": overrides,
    }
    options = ["--prerelease=allow"] if "--pre" in wanted else []
    options += [f"--output-file={output}"] if output else []
    for option, lines in lists.items():
        (BUILD / f"{option}.txt").write_text("\n".join(lines), "utf-8")
        options += [f"--{option}={BUILD / option}.txt"]
    try:
        text = search.uv(
            *(
                "pip",
                "compile",
                str(search.write("wanted.txt", wanted)),
                *TARGET,
                *options,
            ),
            *("--no-header", "--annotation-style=line"),
            is_constrained=True,
        )
    except Failure as error:
        files = " and ".join(dict.fromkeys(pin.file for pin in locked if pin.file))
        hint = f"\nhint: the build keeps the versions in {files}" if files else ""
        raise Failure(
            f"resolving the dependencies for Python {PYTHON}: {error}{hint}"
        ) from None
    found = {}
    for row in (read(output) if output else text).splitlines():
        line, _, via = (part.strip() for part in row.partition(" # via "))
        # uv follows the `tool.uv.sources` of local packages, which may be editable.
        folder = sources.folder_of(line[3:]) if line.startswith("-e ") else None
        if folder and "-r " not in via:
            line = f"{sources.name_in(folder)} @ {folder.absolute().as_uri()}"
            line = line.removeprefix(" @ ")
        users = [it for it in via.split(", ") if it and not it.startswith("-")]
        pinned = re.fullmatch(r"[\w.-]+===?(\S+)", line)
        name = package(line) if pinned or " @ " in line else line
        is_direct = "-r " in via or not users
        found[name] = Package(
            name, pinned[1] if pinned else "", line, None if is_direct else users[0]
        )
        found[name].users = tuple(users)
    return found


def _add_files(search: Search, items: list[Package]) -> None:
    """Lists the files for all platforms, because uv knows none for WASI."""
    found = {item.name: item for item in items if item.version}
    if not found:
        return
    lines = [item.line for item in found.values()]
    text = search.uv(
        *(
            "pip",
            "compile",
            search.write("resolved.txt", lines),
            "--no-deps",
            "--universal",
        ),
        *("--python-version", PYTHON, "--format=pylock.toml"),
    )
    for row in tomllib.loads(text).get("packages", []):
        files = [
            File(
                it.get("url") or Path(it["path"]).absolute().as_uri(),
                it.get("hashes", {}).get("sha256"),
            )
            for it in [*row.get("wheels", []), *filter(None, [row.get("sdist")])]
        ]
        item = found[row["name"]]
        item.source = files.pop() if "sdist" in row else None
        item.wheels = files


def _apply_lock(item: Package, locked: list[pins.Pin]) -> None:
    """Keeps only the files that the lock file permits."""
    own = [pin for pin in locked if pin.hashes and _is_same(pin.version, item.version)]
    if not own:
        return
    item.hashes = own[0].hashes
    if not item.version or not all(it.startswith("sha256:") for it in item.hashes):
        # The index cannot tell, so only the download checks them.
        return
    permitted = (None, *(it.removeprefix("sha256:") for it in item.hashes))
    item.wheels = [wheel for wheel in item.wheels if wheel.sha256 in permitted]
    if item.source and item.source.sha256 not in permitted:
        item.source = None
    if not item.wheels and not item.source:
        raise Failure(
            f"no file of {item.line} for Python {PYTHON} has one of the hashes in "
            f"{own[0].file}\nhint: check the package index, or lock the package again"
        )


def _is_same(first: str, second: str) -> bool:
    """Zeros at the end of a version do not count, and a missing one fits all."""
    if not first or not second:
        return True
    return re.sub(r"(\.0)+$", "", first) == re.sub(r"(\.0)+$", "", second)
