# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Locks whose waits take their time, and let jobs and signal handlers run."""

import asyncio
import queue
import threading
from typing import Any

from . import waiting


class Waiter:
    """The lock on which conditions, and so events and queues, wait."""

    __slots__ = ("__weakref__", "is_locked")

    def __init__(self) -> None:
        self.is_locked = False

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        if self.is_locked and blocking:
            if timeout < 0 and timeout != -1:
                raise ValueError("timeout value must be a non-negative number")
            self._wait(None if timeout < 0 else timeout)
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

    def _wait(self, seconds: float | None) -> None:
        turn = waiting.paused_loops[-1] if waiting.paused_loops else None
        # Other tasks may need a lock that is held.
        is_free = not waiting.held or self._is_held_elsewhere()
        if turn and is_free and not (waiting.running or asyncio._get_running_loop()):
            turn(seconds, lambda: not self.is_locked)
        elif seconds is None and self._is_hopeless():
            raise waiting.Deadlock
        else:
            waiting.wait(timeout=seconds, is_done=lambda: not self.is_locked)

    def _is_held_elsewhere(self) -> bool:
        """Whether only a task of the paused loop can end the wait."""
        return False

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
        # The program may take it again before its next wait.
        if waiting.is_guarded and not (waiting.held or waiting.running):
            waiting.catch_up()

    def _is_held_elsewhere(self) -> bool:
        return not self.owner

    def _is_hopeless(self) -> bool:
        return self.owner < len(waiting.running) or super()._is_hopeless()


class RLock(threading._PyRLock):  # type: ignore[misc,name-defined]
    def __init__(self) -> None:
        super().__init__()
        self._block = Lock()


def pause(seconds: float) -> None:
    """Unlike `time.sleep`, it also turns an event loop that the caller has interrupted."""
    waiter = Waiter()
    waiter.acquire()
    waiter.acquire(timeout=seconds)


def install() -> None:
    vars(threading).update(Lock=Lock, _allocate_lock=Waiter, _CRLock=RLock)
    vars(queue)["SimpleQueue"] = vars(queue)["_PySimpleQueue"]
