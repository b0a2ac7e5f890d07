# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Turns the node's stop notice into SIGTERM, and delivers the signals that a command raises.

The notice is opened only once there is a handler. Until then, the node stops even a busy
program at once.
"""

import contextlib
import importlib
import os
import signal
import sys
import threading
from typing import Any

from componentize_py_types import Err

from . import files, identity, waiting

# The signals that end no process by default.
HARMLESS = {signal.SIGCHLD, signal.SIGCONT, signal.SIGURG, signal.SIGWINCH}

_set_handler = signal.signal
# The file, its stream and its pollable. None of them may be freed before the next.
_notice: list[Any] = []
_types: Any = None
_preopens: Any = None
_exit: Any = None


def install() -> None:
    """Does nothing for a world without commands."""
    global _types, _preopens, _exit
    with contextlib.suppress(ImportError):
        _types, _preopens, _exit = (
            importlib.import_module(f"wit_world.imports.{name}")
            for name in ("wasi_filesystem_types", "preopens", "exit")
        )
        vars(signal).update(signal=_signal, raise_signal=_raise, pause=waiting.pause)
        vars(os)["kill"] = _kill


def _signal(number: int, handler: Any, /) -> Any:
    previous = _set_handler(number, handler)
    # A handler's instance gets no signals, because it ends without notice.
    if number == signal.SIGTERM and handler != signal.SIG_DFL and files.is_command:
        _open_notice()
    return previous


def _open_notice() -> None:
    roots = [it for it, path in _preopens.get_directories() if path == "/"]
    # Agents before 0.6 lack the file.
    with contextlib.suppress(Err):
        for root in [] if _notice else roots:
            file = root.open_at(
                _types.PathFlags(0),
                "dev/stop-notice",
                _types.OpenFlags(0),
                _types.DescriptorFlags.READ,
            )
            stream = file.read_via_stream(0)
            _notice.extend([file, stream, stream.subscribe()])
            waiting.deliver_signal = _check_notice


def _check_notice() -> None:
    # As natively, a handler interrupts only the main thread.
    if not waiting.running and _notice[-1].ready():
        waiting.deliver_signal = None
        _raise(signal.SIGTERM)


def _raise(number: int, /) -> None:
    handler = signal.getsignal(number)
    if callable(handler):
        with identity.acting_as(threading.main_thread()):
            handler(number, sys._getframe(1))
    elif number == signal.SIGINT and handler != signal.SIG_IGN:
        raise KeyboardInterrupt
    elif handler != signal.SIG_IGN and number not in HARMLESS:
        _exit.exit_with_code(128 + number)


def _kill(process: int, number: int, /) -> None:
    if process not in (0, os.getpid()):
        raise ProcessLookupError(f"there is no process {process}")
    if number:
        _raise(number)
