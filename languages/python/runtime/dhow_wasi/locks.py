# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Locks whose waits take their time, and let jobs and signal handlers run."""

import queue
import threading
from typing import Any

from . import waiting


class Deadlock(RuntimeError):
    """If it leaves a job, it ends the program, which would go on without that job."""


class Waiter:
    """The lock on which conditions, and so events and queues, wait."""

    __slots__ = ("__weakref__", "is_locked")

    def __init__(self) -> None:
        self.is_locked = False

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        if self.is_locked and blocking:
            if timeout < 0 and timeout != -1:
                raise ValueError("timeout value must be a non-negative number")
            if timeout < 0 and self._is_hopeless():
                raise Deadlock(
                    "this function waits for the code that it has "
                    "interrupted, which would need a thread"
                )
            seconds = None if timeout < 0 else timeout
            waiting.wait(timeout=seconds, is_done=lambda: not self.is_locked)
        if self.is_locked:
            return False
        self.is_locked = True
        return True

    def release(self) -> None:
        if not self.is_locked:
            raise RuntimeError("release unlocked lock")
        self.is_locked = False

    def locked(self) -> bool:
        return self.is_locked

    def __enter__(self) -> bool:
        return self.acquire()

    def __exit__(self, *_: object) -> None:
        self.release()

    def __reduce__(self) -> Any:
        raise TypeError("cannot pickle '_thread.lock' object")

    def _at_fork_reinit(self) -> None:
        """Libraries register it, but nothing forks."""

    def _is_hopeless(self) -> bool:
        has_interrupted = bool(waiting.running or waiting.paused_loops)
        return has_interrupted and len(waiting.running) == len(waiting.jobs)


class Lock(Waiter):
    """Callbacks are postponed while the program holds one."""

    __slots__ = ("owner",)

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        if self.is_locked and not super().acquire(blocking, timeout):
            return False
        self.is_locked, self.owner = True, len(waiting.running)
        waiting.held[self] = None
        return True

    def release(self) -> None:
        super().release()
        del waiting.held[self]

    def _is_hopeless(self) -> bool:
        return self.owner < len(waiting.running)


class RLock(threading._PyRLock):  # type: ignore[misc,name-defined]
    def __init__(self) -> None:
        super().__init__()
        self._block = Lock()


def install() -> None:
    vars(threading).update(Lock=Lock, _allocate_lock=Waiter, _CRLock=RLock)
    vars(queue)["SimpleQueue"] = vars(queue)["_PySimpleQueue"]
