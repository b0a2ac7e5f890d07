"""Locks files. The native run shows that Linux answers in the same way."""

import asyncio
import errno
import fcntl
import os
import struct
import sys
import tempfile
from collections.abc import Callable
from typing import IO, Any

EXCLUSIVE = fcntl.LOCK_EX | fcntl.LOCK_NB
SHARED = fcntl.LOCK_SH | fcntl.LOCK_NB


def check() -> dict[str, bool]:
    with (
        tempfile.NamedTemporaryFile() as first,
        open(first.name, "r+b") as second,
        open(first.name, "rb") as reader,
    ):
        found = check_whole(first, second) | check_ranges(first, second, reader)
        found["a wait lets tasks run"] = asyncio.run(wait_for_task(first, second))
    # On Linux, 0 is O_RDONLY.
    packed = os.open(__file__, 0)
    expected = errno.ENOLCK if sys.platform == "wasi" else 0
    found["packed file"] = error(fcntl.flock, packed, SHARED) == expected
    os.close(packed)
    return {f"lock: {name}": value for name, value in found.items()}


def error(call: Callable[..., object], *args: Any) -> int | None:
    try:
        call(*args)
    except OSError as failure:
        return failure.errno
    return 0


def check_whole(first: IO[bytes], second: IO[bytes]) -> dict[str, bool]:
    with open(first.name, "rb") as holder:
        fcntl.flock(holder, fcntl.LOCK_EX)
        found = {"exclusive": error(fcntl.flock, first, SHARED) == errno.EAGAIN}
    found["closed"] = error(fcntl.flock, first, SHARED) == 0
    found["shared"] = error(fcntl.flock, second.fileno(), SHARED) == 0
    found["upgrade"] = error(fcntl.flock, first, EXCLUSIVE) == errno.EAGAIN
    fcntl.flock(second, fcntl.LOCK_UN)
    found["unlocked"] = error(fcntl.flock, first, EXCLUSIVE) == 0
    found["operation"] = error(fcntl.flock, first, 0) == errno.EINVAL
    return found


def check_ranges(
    first: IO[bytes], second: IO[bytes], reader: IO[bytes]
) -> dict[str, bool]:
    """The lock of an open file conflicts with the locks of its own process too."""

    def request(kind: int, start: int) -> bytes:
        return struct.pack("hhqqi4x", kind, os.SEEK_SET, start, 1, 0)

    def holder(start: int) -> int:
        answer = fcntl.fcntl(second, fcntl.F_OFD_GETLK, request(fcntl.F_WRLCK, start))
        return int(struct.unpack_from("h", answer)[0])

    fcntl.lockf(first, fcntl.LOCK_SH, 2, 0)
    first.seek(6)
    os.lockf(first.fileno(), os.F_TLOCK, -2)
    read, write, free = fcntl.F_RDLCK, fcntl.F_WRLCK, fcntl.F_UNLCK
    found = {"ranges": [*map(holder, (1, 2, 4, 6))] == [read, free, write, free]}
    fcntl.fcntl(first, fcntl.F_SETLK, request(free, 4))
    fcntl.fcntl(second, fcntl.F_OFD_SETLKW, request(write, 4))
    return found | {
        "busy range": error(fcntl.lockf, first, EXCLUSIVE) == errno.EAGAIN,
        "test": error(os.lockf, first.fileno(), os.F_TEST, -2) == errno.EACCES,
        "open mode": error(fcntl.lockf, reader, EXCLUSIVE, 1, 9) == errno.EBADF,
        "negative start": error(fcntl.lockf, first, SHARED, 1, -1) == errno.EINVAL,
    }


async def wait_for_task(holder: IO[bytes], waiter: IO[bytes]) -> bool:
    asyncio.get_running_loop().call_later(0.05, fcntl.flock, holder, fcntl.LOCK_UN)
    await asyncio.to_thread(fcntl.flock, waiter, fcntl.LOCK_EX)
    return error(fcntl.flock, holder, SHARED) == errno.EAGAIN
