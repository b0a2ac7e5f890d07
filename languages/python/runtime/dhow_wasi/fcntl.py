# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""The module `fcntl`, and `os.lockf`. The node holds the locks.

WASI has no locks, so a request is a call of `posix_fadvise` with a reserved offset. The
node answers at once, and always with an error number, which an older node cannot do.
"""

import errno
import functools
import operator
import os
import struct
import sys
from typing import Any

from . import files, locks, snapshot

# Linux's numbers.
LOCK_SH, LOCK_EX, LOCK_NB, LOCK_UN = 1, 2, 4, 8
F_GETFD, F_SETFD, F_GETFL, F_SETFL = 1, 2, 3, 4
F_GETLK, F_SETLK, F_SETLKW = 5, 6, 7
F_OFD_GETLK, F_OFD_SETLK, F_OFD_SETLKW = 36, 37, 38
F_RDLCK, F_WRLCK, F_UNLCK = 0, 1, 2
FD_CLOEXEC = 1
_F_ULOCK, _F_LOCK, _F_TLOCK, _F_TEST = 0, 1, 2, 3

_TYPES = {LOCK_SH: F_RDLCK, LOCK_EX: F_WRLCK, LOCK_UN: F_UNLCK}
# The offset of `flock`'s requests, and their lengths.
_WHOLE_FILE = int.from_bytes(b"dhowlock")
_LENGTHS = {LOCK_SH: 8, LOCK_EX: 9, LOCK_UN: 10}
# The offset of a range has its owner above the bits of its start.
_START_BITS = 48
_INSTANCE, _OPEN_FILE = int.from_bytes(b"lk"), int.from_bytes(b"of")
_SET = {
    F_UNLCK: os.POSIX_FADV_NORMAL,
    F_RDLCK: os.POSIX_FADV_SEQUENTIAL,
    F_WRLCK: os.POSIX_FADV_RANDOM,
}
_TEST = {F_RDLCK: os.POSIX_FADV_WILLNEED, F_WRLCK: os.POSIX_FADV_DONTNEED}
# `struct flock`, as programs pack it: with `q`, or with `l`, which has 32 bits here.
_WIDE, _NARROW = struct.Struct("hhqq"), struct.Struct("hhii")
# The first and the longest pause between two attempts.
_PAUSE_SECONDS, _PAUSE_SECONDS_MAX = 0.001, 0.05


def install() -> None:
    sys.modules["fcntl"] = sys.modules[__name__]
    names = {"F_ULOCK": _F_ULOCK, "F_LOCK": _F_LOCK, "F_TLOCK": _F_TLOCK}
    vars(os).update(names, F_TEST=_F_TEST, lockf=_lock_from_position)


def flock(fd: Any, operation: int, /) -> None:
    length = _LENGTHS.get(operation & ~LOCK_NB)
    if length is None:
        raise _error(errno.EINVAL)
    request = _WHOLE_FILE, length, os.POSIX_FADV_NORMAL
    _acquire(_descriptor(fd), request, may_wait=not operation & LOCK_NB)


def lockf(fd: Any, cmd: int, len: int = 0, start: int = 0, whence: int = 0, /) -> None:
    kind = _TYPES.get(cmd & ~LOCK_NB)
    if kind is None:
        raise ValueError("unrecognized lockf argument")
    command = F_SETLK if cmd & LOCK_NB else F_SETLKW
    fcntl(fd, command, _WIDE.pack(kind, whence, start, len))


def fcntl(fd: Any, cmd: int, arg: Any = 0, /) -> Any:
    fd = _descriptor(fd)
    if cmd in (F_GETLK, F_SETLK, F_SETLKW):
        return _lock_range(fd, _INSTANCE, cmd, arg)
    if cmd in (F_OFD_GETLK, F_OFD_SETLK, F_OFD_SETLKW):
        return _lock_range(fd, _OPEN_FILE, cmd - F_OFD_GETLK + F_GETLK, arg)
    if cmd in (F_GETFD, F_SETFD):
        # No other program can inherit the descriptor.
        return FD_CLOEXEC if cmd == F_GETFD else 0
    if cmd == F_GETFL:
        return 0 if os.get_blocking(fd) else os.O_NONBLOCK
    if cmd == F_SETFL and not arg & ~os.O_NONBLOCK:
        os.set_blocking(fd, not arg)
        return 0
    raise _error(errno.EINVAL)


def ioctl(fd: Any, request: int, arg: Any = 0, mutate_flag: bool = True, /) -> Any:
    raise _error(errno.ENOTTY)


def _lock_from_position(fd: int, command: int, length: int, /) -> None:
    """`os.lockf`."""
    operations = {_F_ULOCK: LOCK_UN, _F_LOCK: LOCK_EX, _F_TLOCK: LOCK_EX | LOCK_NB}
    if command in operations:
        lockf(fd, operations[command], length, 0, os.SEEK_CUR)
    elif command != _F_TEST:
        raise _error(errno.EINVAL)
    elif not _ask(fd, *_range(fd, _INSTANCE, os.SEEK_CUR, 0, length), _TEST[F_RDLCK]):
        raise _error(errno.EACCES)


def _lock_range(fd: int, owner: int, command: int, argument: Any) -> bytes:
    if isinstance(argument, int):
        raise _error(errno.EFAULT)
    given = bytes(argument)
    layout = _WIDE if len(given) >= _WIDE.size else _NARROW
    kind, whence, start, length = layout.unpack_from(given.ljust(layout.size, b"\0"))
    if kind not in (_TEST if command == F_GETLK else _SET):
        raise _error(errno.EINVAL)
    area = _range(fd, owner, whence, start, length)
    if command != F_GETLK:
        _acquire(fd, (*area, _SET[kind]), may_wait=command == F_SETLKW)
        return given
    # The node does not tell the holder or its range. Only a writer keeps out a reader.
    if _ask(fd, *area, _TEST[kind]):
        held = F_UNLCK
    else:
        held = (
            F_RDLCK if kind == F_WRLCK and _ask(fd, *area, _TEST[F_RDLCK]) else F_WRLCK
        )
    return struct.pack("h", held) + given[2:]


def _range(
    fd: int, owner: int, whence: int, start: int, length: int
) -> tuple[int, int]:
    """Returns the offset and the length of a request."""
    if whence == os.SEEK_CUR:
        start += os.lseek(fd, 0, os.SEEK_CUR)
    elif whence == os.SEEK_END:
        start += os.fstat(fd).st_size
    elif whence != os.SEEK_SET:
        raise _error(errno.EINVAL)
    start += min(length, 0)
    if not 0 <= start < 1 << _START_BITS:
        raise _error(errno.EINVAL)
    return owner << _START_BITS | start, abs(length)


def _acquire(fd: int, request: tuple[int, int, int], *, may_wait: bool) -> None:
    seconds = _PAUSE_SECONDS
    while not _ask(fd, *request):
        if not may_wait:
            raise _error(errno.EAGAIN)
        locks.pause(seconds)
        seconds = min(seconds * 2, _PAUSE_SECONDS_MAX)


def _ask(fd: int, offset: int, length: int, advice: int) -> bool:
    """Returns False if another owner holds the lock."""
    if not files.is_mounted:
        snapshot.refuse("locks a file")
    if files.is_copy(fd):
        raise OSError(errno.ENOLCK, "The program's own files cannot be locked")
    try:
        os.posix_fadvise(fd, offset, length, advice)
    except OSError as answer:
        if answer.errno in (errno.EALREADY, errno.EBUSY):
            return answer.errno == errno.EALREADY
        if answer.errno != errno.EINVAL:
            raise
    raise OSError(errno.ENOLCK, _report_old_node())


@functools.cache
def _report_old_node() -> str:
    """Also logs the problem, because some libraries take any error for a busy lock."""
    problem = "file locks need a node of Dhow 0.7 or later"
    print(f"error: {problem}", file=sys.stderr)
    return problem


def _descriptor(file: Any) -> int:
    return operator.index(file.fileno() if hasattr(file, "fileno") else file)


def _error(code: int) -> OSError:
    return OSError(code, os.strerror(code))
