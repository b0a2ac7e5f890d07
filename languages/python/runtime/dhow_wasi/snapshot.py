# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Keeps the build's environment, sockets and random seeds from reaching an instance."""

import contextlib
import functools
import inspect
import os
import platform
import random
import socket
import sys
import time
import traceback
import weakref
from collections.abc import Callable, Iterator
from types import CodeType
from typing import Any, NoReturn

from . import files

EVERY_VARIABLE = "the whole environment"

# For each variable and each file that read it, the value that the file saw.
_reads: dict[tuple[str, str], str | None] = {}
_generators: weakref.WeakSet[random.Random] = weakref.WeakSet()

# Functions whose results differ between instances.
CLOCKS = {"monotonic", "now", "perf_counter", "time", "time_ns", "today", "utcnow"}
CLOCKS |= {"localdate", "localtime", "gmtime", "strftime", "uuid1", "uuid7"}
# One of the identifiers of `sys.monitoring` that have no assigned use.
TOOL = 4


class Inputs:
    """What code has taken from the build, for an instance to compare with its Pod."""

    def __init__(self) -> None:
        self.variables: dict[str, str | None] = {}
        self.paths: set[str] = set()
        self.problem: str | None = None

    def refuse(self, action: str) -> NoReturn:
        """Also remembers the problem, because the caller may catch the exception."""
        self.problem = self.problem or f"{_running_module() or 'it'} {action}"
        raise OSError(self.problem)

    def difference(self) -> str | None:
        for name, value in self.variables.items():
            if os.environ.get(name) != value:
                return f"the variable {name}"
        return next((f"the file {p}" for p in self.paths if os.path.exists(p)), None)


_observed: Inputs | None = None
_may_vary = False


@contextlib.contextmanager
def recording() -> Iterator[None]:
    """Observes the modules that are imported during the build."""
    environ = type(os.environ)
    with (
        _before(environ, "__getitem__", _record_read),
        _before(environ, "__iter__", _record_read),
        _before(random.Random, "seed", _record_seed),
        _before(os, "urandom", _record_entropy),
        _before(random, "_urandom", _record_entropy),
        _before(socket.socket, "__init__", _refuse_network),
        _before(socket, "getaddrinfo", _refuse_network),
        _before(socket, "gethostbyname", _refuse_network),
    ):
        yield


@contextlib.contextmanager
def observing(inputs: Inputs, *, may_vary: bool = False) -> Iterator[None]:
    """Records inputs that can be compared. Others fail, unless the result may vary."""
    global _observed, _may_vary
    monitoring = sys.monitoring  # type: ignore[attr-defined,unused-ignore]
    monitoring.use_tool_id(TOOL, "dhow")
    monitoring.register_callback(TOOL, monitoring.events.CALL, _record_call)
    before = random.getstate(), os.environ.copy()
    files.missed.clear()
    _observed, _may_vary = inputs, may_vary
    try:
        yield
    finally:
        _observed = None
        monitoring.free_tool_id(TOOL)
    inputs.paths |= files.missed
    if not may_vary and before != (random.getstate(), os.environ.copy()):
        inputs.refuse("uses `random` or changes the environment")
    if inputs.problem:
        raise OSError(inputs.problem)


def watch(code: CodeType) -> None:
    """Observes the calls of a module of the project."""
    if _observed and not _may_vary:
        monitoring = sys.monitoring  # type: ignore[attr-defined,unused-ignore]
        monitoring.set_local_events(TOOL, code, monitoring.events.CALL)
        for inner in code.co_consts:
            if isinstance(inner, CodeType):
                watch(inner)


def refuse(action: str) -> NoReturn:
    if _observed and not _may_vary:
        _observed.refuse(action)
    raise OSError(
        f"a module that is imported during the build {action}, which it cannot"
    )


def install() -> None:
    """Takes the host name from the Pod. A module that asks early is thus recorded."""
    vars(socket)["gethostname"] = lambda: os.environ.get("HOSTNAME", "localhost")
    # Programs may pass Linux's numbers for the clocks.
    for name in ("clock_gettime", "clock_gettime_ns"):
        vars(time)[name] = functools.partial(_read_clock, getattr(time, name))
    system = os.uname()
    vars(os)["uname"] = lambda: os.uname_result(
        (system[0], socket.gethostname(), *system[2:])
    )


def resume() -> None:
    vars(platform)["_uname_cache"] = None
    for generator in _generators:
        generator.seed()


def record_library_read(name: str, value: str) -> None:
    """Records that the module which is being imported depends on a variable."""
    path = _running_module()
    if path and not (path.startswith(files.STANDARD) or files.is_in_project(path)):
        _reads[name, path] = value


def forget_reads() -> None:
    _reads.clear()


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


def _read_clock(read: Callable[[int], float], clock: int, /) -> float:
    return read({0: time.CLOCK_REALTIME, 1: time.CLOCK_MONOTONIC}.get(clock, clock))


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


def _running_module() -> str:
    """Returns the path of the module that is being imported, or "" for the entry point."""
    frame = inspect.currentframe()
    while frame and frame.f_code.co_name != "<module>":
        frame = frame.f_back
    path = frame.f_code.co_filename if frame else ""
    entry = "dhow_entry.py" if files.IS_STAGED else "app.py"
    return "" if path == f"{files.ADAPTER}/{entry}" else path


def _is_in(function: str) -> bool:
    """Libraries call `platform.uname` for the system's name, and ignore the host's."""
    frames = traceback.walk_stack(inspect.currentframe())
    return any(frame.f_code.co_name == function for frame, _ in frames)


def _record_read(environ: Any, key: str | bytes = EVERY_VARIABLE) -> None:
    name, path = os.fsdecode(key), _running_module()
    if path.startswith(files.STANDARD) or _is_in("uname"):
        return
    found = environ._data.get(os.fsencode(key))
    value = None if found is None else os.fsdecode(found)
    is_library = path and not files.is_in_project(path)
    if not _observed or (is_library and (_may_vary or name == EVERY_VARIABLE)):
        if path:
            _reads[name, path] = value
    elif name != EVERY_VARIABLE:
        # The latest read comes last.
        _observed.variables.pop(name, None)
        _observed.variables[name] = value
    elif not _may_vary:
        _observed.refuse(f"reads {name}")


def _record_entropy(_: int) -> None:
    path = _running_module()
    # The keys of OpenTelemetry's context need only differ from each other.
    if path.startswith(files.STANDARD) or _is_in("create_key"):
        return
    if path and not files.is_in_project(path):
        files.remark(f"warning: all instances share the random bytes that {path} draws")
    elif _observed and not _may_vary:
        _observed.refuse("draws random bytes")


def _record_call(_: CodeType, __: int, function: object, ___: object) -> None:
    is_function = inspect.isroutine(function)
    if _observed and is_function and getattr(function, "__name__", "") in CLOCKS:
        _observed.refuse("reads the clock")


def _record_seed(generator: random.Random, a: object = None, version: int = 2) -> None:
    (_generators.add if a is None else _generators.discard)(generator)


def _refuse_network(*_: object, **__: object) -> None:
    # The C library would keep a handle of the build, and every later connection would trap.
    if _observed and files.is_in_project(_running_module()):
        refuse("uses the network")
    raise OSError("a module that is imported during the build cannot use the network")
