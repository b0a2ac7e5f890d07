# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Makes an unbuffered read or write of a file complete, as programs expect from Linux.

WASI moves at most 64 KiB in one call, and many callers ignore the count.
"""

import contextlib
import io
import os
import stat
from collections.abc import Callable
from typing import Any

from .builtin_types import replace_methods
from .files import RAW_FILE

PART_BYTES = 1 << 16

_os = dict(vars(os))
_file = dict(vars(RAW_FILE))


def install() -> None:
    # A built-in function does not become a method in a class.
    vars(os).update(read=staticmethod(read), write=staticmethod(write))
    vars(os)["pread"] = staticmethod(pread)
    methods = {"read": _read_file, "readinto": _read_into, "write": _write_file}
    replace_methods(RAW_FILE, methods)


def read(fd: int, length: int, /) -> Any:
    return _read(_os["read"], fd, length)


def pread(fd: int, length: int, offset: int, /) -> Any:
    def read_next(_: int, size: int) -> Any:
        nonlocal offset
        data = _os["pread"](fd, size, offset)
        offset += len(data)
        return data

    return _read(read_next, fd, length)


def write(fd: int, data: Any, /) -> Any:
    return _transfer(_os["write"], fd, data)


def _read_file(file: io.FileIO, size: int | None = -1, /) -> Any:
    return _read(_file["read"], file, size)


def _read_into(file: io.FileIO, buffer: Any, /) -> Any:
    return _transfer(_file["readinto"], file, buffer)


def _write_file(file: io.FileIO, data: Any, /) -> Any:
    return _transfer(_file["write"], file, data)


def _read(call: Callable[..., Any], file: Any, size: int | None) -> Any:
    data = call(file, size)
    if not (size and data and len(data) == PART_BYTES < size and _is_regular(file)):
        return data
    whole = bytearray(data)
    while data := call(file, min(size - len(whole), PART_BYTES)):
        whole += data
    return bytes(whole)


def _transfer(call: Callable[..., Any], file: Any, buffer: Any) -> Any:
    count = call(file, buffer)
    if count != PART_BYTES or not _is_regular(file):
        return count
    # As on Linux, a later error only shortens the transfer.
    with memoryview(buffer).cast("B") as view, contextlib.suppress(OSError):
        while count < len(view) and (part := call(file, view[count:])):
            count += part
    return count


def _is_regular(file: Any) -> bool:
    """Another call could block on a stream."""
    descriptor = file if isinstance(file, int) else file.fileno()
    return stat.S_ISREG(os.fstat(descriptor).st_mode)
