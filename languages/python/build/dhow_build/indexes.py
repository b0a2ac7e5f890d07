"""Tells uv which indexes to search: the user's, and those that the project names."""

import json
import os
import re
import tempfile
from dataclasses import dataclass
from pathlib import Path

from . import pins, sources, tools
from .sources import Index, Sources
from .system import BUILD, read

# The options in requirements that say where packages are.
OPTIONS = re.compile(r"(?m)^(?:-[if]|--(?:(?:extra-)?index-url|find-links|no-index)).*")
DEFAULT = re.compile(r"(?:-i|--index-url)[\s=]*(\S+)")
LOCAL_LINKS = re.compile(r"^(?:-f|--find-links)[\s=]*([^\s=:][^:]*)$")


@dataclass(frozen=True)
class Search:
    # The lines for a requirements file.
    options: list[str]
    variables: dict[str, str]
    # The indexes that precede all others.
    first: tuple[Index, ...] = ()

    def uv(self, *arguments: str | Path, is_constrained: bool = False) -> str:
        # Only a file can give an index's format. It is temporary, because a URL may have a password.
        with tempfile.NamedTemporaryFile(suffix=".toml") as file:
            Path(file.name).write_text(_settings(self.first), "utf-8")
            variables = self.variables | {"UV_CONFIG_FILE": file.name}
            return tools.uv(
                *arguments, indexes=variables, is_constrained=is_constrained
            )

    def write(self, name: str, lines: list[str]) -> Path:
        """Writes requirements for uv."""
        (BUILD / name).write_text(
            "".join(f"{it}\n" for it in self.options + lines), "utf-8"
        )
        return BUILD / name


def of_project(named: Sources) -> Search:
    lines = OPTIONS.findall(read(BUILD / "requirements.txt"))
    if not pins.lock()[0]:
        lines += OPTIONS.findall(read(BUILD / "pinned.txt"))
    default = named.default
    options = []
    for line in dict.fromkeys(lines):
        if found := DEFAULT.match(line):
            # In a file, the user's index would override it.
            if not sources.is_pypi(found[1]):
                default = sources.index_at(found[1], Path(pins.BESIDE))
        else:
            options.append(
                LOCAL_LINKS.sub(
                    lambda it: f"-f {Path(it[1]).absolute().as_uri()}", line
                )
            )
    if tools.settings().get("NO_INDEX", "0").lower() not in ("0", "false", "no", "off"):
        options.append("--no-index")
    further = [*named.special, *named.general]
    further += [default] if default and default.is_flat else []
    # uv has no use for an index after `--no-index`.
    links = [
        it
        for it in further
        if (it.is_merged and not named.is_closed) or "--no-index" in options
    ]
    options += [f"-f {it.url}" for it in links if it.is_flat]
    variables = {}
    if default and not default.is_flat:
        variables["UV_DEFAULT_INDEX"] = _argument(default)
    if first := [it for it in further if it not in links]:
        # The variable would precede the file.
        variables["UV_INDEX"] = ""
        users = re.findall(r"(?:([\w.-]+)=)?(\S+)", os.environ.get("UV_INDEX", ""))
        first += [Index(url, name) for name, url in users]
        # A higher version in a later index must not win. A special one may have unsuitable versions of other packages.
        variables["UV_INDEX_STRATEGY"] = (
            "unsafe-first-match" if named.special else "first-index"
        )
    return Search(options, variables, tuple(first))


def only(listed: tuple[Index, ...]) -> Search:
    """Searches some indexes, and none of the user's."""
    variables = dict.fromkeys(("UV_INDEX", "UV_EXTRA_INDEX_URL", "UV_FIND_LINKS"), "")
    links = [f"-f {it.url}" for it in listed if it.is_flat]
    others = tuple(it for it in listed if not it.is_flat)
    if not others:
        return Search(["--no-index", *links], variables)
    variables["UV_DEFAULT_INDEX"] = _argument(others[-1])
    return Search(links, variables, others[:-1])


def _settings(listed: tuple[Index, ...]) -> str:
    """Returns a uv.toml, in which no name may repeat."""
    lines: list[str] = []
    for index in listed:
        lines += ["[[index]]", f"url = {json.dumps(index.url, ensure_ascii=False)}"]
        lines += ["format = 'flat'"] if index.is_flat else []
        name = f"name = '{index.name}'"
        lines += [name] if _is_named(index) and name not in lines else []
    return "\n".join(lines)


def _argument(index: Index) -> str:
    return f"{index.name}={index.url}" if _is_named(index) else index.url


def _is_named(index: Index) -> bool:
    return bool(re.fullmatch(r"[\w.-]+", index.name, re.ASCII))
