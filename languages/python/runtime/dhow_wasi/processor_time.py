# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Estimates the processor time, which WASI lacks, as the time outside of waits."""

import os
import time
from collections.abc import Callable
from typing import Any

_used_ns = 0
# The end of the last wait, or None during a wait.
_busy_since_ns: int | None = None


def install() -> None:
    # The C library counts the time since the build's start.
    for name in ("process_time", "thread_time"):
        vars(time)[f"{name}_ns"] = staticmethod(_read_ns)
        vars(time)[name] = staticmethod(lambda: _read_ns() / 1e9)
    vars(os)["times"] = lambda: os.times_result(
        (time.process_time(), 0.0, 0.0, 0.0, time.monotonic())
    )


def start() -> None:
    global _busy_since_ns
    _busy_since_ns = time.monotonic_ns()


def stop() -> None:
    global _used_ns, _busy_since_ns
    _used_ns = _read_ns()
    _busy_since_ns = None


def idle(wait: Callable[..., Any], *args: Any) -> Any:
    """Calls a function whose time does not count."""
    if _busy_since_ns is None:
        return wait(*args)
    stop()
    try:
        return wait(*args)
    finally:
        start()


def _read_ns() -> int:
    if _busy_since_ns is None:
        return _used_ns
    return _used_ns + time.monotonic_ns() - _busy_since_ns
