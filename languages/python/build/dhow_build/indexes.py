"""Tells uv which indexes to search: the user's, and those that the project names."""

import os
import re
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

    def uv(self, *arguments: str | Path, is_constrained: bool = False) -> str:
        return tools.uv(
            *arguments, indexes=self.variables, is_constrained=is_constrained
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
    options += [f"-f {it.url}" for it in [*further, default] if it and it.is_flat]
    variables = {}
    if default and not default.is_flat:
        variables["UV_DEFAULT_INDEX"] = _argument(default)
    if listed := [_argument(it) for it in further if not it.is_flat]:
        variables["UV_INDEX"] = " ".join(
            [*listed, *os.environ.get("UV_INDEX", "").split()]
        )
        # A higher version in a later index must not win. A special one may have unsuitable versions of other packages.
        variables["UV_INDEX_STRATEGY"] = (
            "unsafe-first-match" if named.special else "first-index"
        )
    return Search(options, variables)


def only(index: Index) -> Search:
    """Searches one index, and none of the user's."""
    variables = dict.fromkeys(("UV_INDEX", "UV_EXTRA_INDEX_URL", "UV_FIND_LINKS"), "")
    if index.is_flat:
        return Search(["--no-index", f"-f {index.url}"], variables)
    return Search([], variables | {"UV_DEFAULT_INDEX": _argument(index)})


def _argument(index: Index) -> str:
    is_named = re.fullmatch(r"[\w.-]+", index.name, re.ASCII)
    return f"{index.name}={index.url}" if is_named else index.url
