"""Installs the build's tools, and runs uv with pip's settings."""

import ast
import functools
import os
import re
import sys
from collections.abc import Mapping
from pathlib import Path

from .system import BUILD, CACHE, digest, exclusively, output, package, read, say

# The settings of pip that choose packages, with uv's variable and its separator.
SETTINGS = {
    "cert": ("SSL_CERT_FILE", None),
    "constraint": ("UV_CONSTRAINT", " "),
    "extra-index-url": ("UV_EXTRA_INDEX_URL", " "),
    "find-links": ("UV_FIND_LINKS", ","),
    "index-url": ("UV_INDEX_URL", None),
    "no-index": ("NO_INDEX", None),
    "trusted-host": ("UV_INSECURE_HOST", " "),
}
UV = {
    # pip considers all indexes together.
    "UV_INDEX_STRATEGY": "unsafe-best-match",
    # The build changes installed files, which must not reach uv's cache.
    "UV_LINK_MODE": "copy",
    "UV_NO_CONFIG": "1",
    "UV_PYTHON": sys.executable,
    "UV_PYTHON_DOWNLOADS": "never",
}


@functools.cache
def folder() -> Path:
    """Returns the folder of the tools' programs."""
    pins = {package(p): p for p in re.findall(r"(?m)^\w.*", read(BUILD / "tools.txt"))}
    for line in read(BUILD / "requirements.txt").splitlines():
        if package(line) == "componentize-py":
            pins[package(line)] = line.partition(" --")[0]
    place = CACHE / f"tools-{digest(sys.version, sys.base_prefix, pins)}"
    with exclusively(place):
        if not (place / "complete").exists():
            say(f"installing the build's tools into {place}")
            output(sys.executable, "-I", "-m", "venv", "--clear", place)
            output(place / "bin/python", "-I", "-m", "pip", "install", *pins.values())
            (place / "complete").touch()
    return place / "bin"


@functools.cache
def settings() -> dict[str, str]:
    listing = output(folder() / "python", "-I", "-m", "pip", "config", "list")
    found = {}
    for section in ("global", "install", ":env:"):
        for key, text in re.findall(rf"(?m)^{section}\.([\w-]+)=(.*)", listing):
            if key in SETTINGS:
                name, separator = SETTINGS[key]
                value = ast.literal_eval(text)
                # pip passes over a folder that does not exist.
                items = [it for it in value.split() if ":" in it or os.path.exists(it)]
                items = items if key == "find-links" else value.split()
                found[name] = separator.join(items) if separator else value
    return {k: v for k, v in found.items() if v and k not in os.environ}


def uv(
    *arguments: str | Path,
    indexes: Mapping[str, str],
    is_constrained: bool = False,
) -> str:
    """`indexes` has the variables that select the project's own."""
    variables = UV | settings() | dict(indexes)
    if not is_constrained:
        variables.pop("UV_CONSTRAINT", None)
    return output(folder() / "uv", "--quiet", *arguments, variables=variables)
