# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Keeps the build's environment, sockets and random seeds from reaching an instance."""

import contextlib
import inspect
import os
import random
import socket
import sys
import weakref
from collections.abc import Callable, Iterator
from typing import Any

from . import files

EVERY_VARIABLE = "the whole environment"

# For each variable and each file that read it, the value that the file saw.
_reads: dict[tuple[str, str], str | None] = {}
_generators: weakref.WeakSet[random.Random] = weakref.WeakSet()


@contextlib.contextmanager
def recording() -> Iterator[None]:
    """Observes the modules that are imported during the build."""
    environ = type(os.environ)
    with (
        _before(environ, "__getitem__", _record_read),
        _before(environ, "__iter__", _record_read),
        _before(random.Random, "seed", _record_seed),
        _before(socket.socket, "__init__", _refuse_network),
        _before(socket, "getaddrinfo", _refuse_network),
        _before(socket, "gethostbyname", _refuse_network),
    ):
        yield


def resume() -> None:
    for generator in _generators:
        generator.seed()


def check_environment() -> None:
    """Fails if the project has missed a variable, and warns if a library has."""
    for (name, path), seen in _reads.items():
        if name != EVERY_VARIABLE and os.environ.get(name, seen) == seen:
            continue
        problem = f"{path} read {name} during the build, and missed the Pod's value"
        if files.is_in_project(path):
            raise RuntimeError(
                f"{problem}. Give pyproject.toml a [tool.dhow] table whose `preload` "
                "does not lead to that module."
            )
        print(f"warning: {problem}", file=sys.stderr)
    if os.environ.get("TZ", "UTC") not in ("", "UTC", "Etc/UTC"):
        print("warning: local time is UTC despite TZ; use zoneinfo", file=sys.stderr)


@contextlib.contextmanager
def _before(owner: object, name: str, hook: Callable[..., None]) -> Iterator[None]:
    original = getattr(owner, name)

    def observed(*args: Any, **options: Any) -> Any:
        # A module may keep a reference to this function after the build.
        if not files.is_mounted:
            hook(*args, **options)
        return original(*args, **options)

    setattr(owner, name, observed)
    yield
    if getattr(owner, name) is observed:
        setattr(owner, name, original)


def _record_read(environ: Any, key: str | bytes = EVERY_VARIABLE) -> None:
    frame = inspect.currentframe()
    while frame and frame.f_code.co_name != "<module>":
        frame = frame.f_back
    path = frame.f_code.co_filename if frame else ""
    if path != f"{files.PROJECT}/app.py" and not path.startswith(files.STANDARD):
        value = environ._data.get(os.fsencode(key))
        _reads[os.fsdecode(key), path] = None if value is None else os.fsdecode(value)


def _record_seed(generator: random.Random, a: object = None, version: int = 2) -> None:
    (_generators.add if a is None else _generators.discard)(generator)


def _refuse_network(*_: object, **__: object) -> None:
    # The C library would keep a handle of the build, and every later connection would trap.
    raise OSError("a module that is imported during the build cannot use the network")
