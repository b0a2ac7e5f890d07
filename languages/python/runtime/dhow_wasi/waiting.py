# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""The one function in which the program waits, and the work that advances meanwhile.

There are no threads or interrupts. A signal handler, or a job that stands in for a thread,
runs only while the program sleeps or waits for a lock, a socket or a serial port.
"""

import asyncio
import contextlib
import contextvars
import functools
import select
import sys
import threading
import time
from collections.abc import Callable, Generator, Iterator, Sequence
from typing import Any

from . import identity, processor_time

# The interval at which a wait asks the inputs that have no descriptor.
POLL_SECONDS = 0.01
# The longest delay of a signal.
SIGNAL_SECONDS = 0.1
# How long a held lock postpones callbacks. After that, it is taken for a flag.
POSTPONE_SECONDS = 30
# The longest single sleep, which avoids an overflow in the C library.
SLEEP_SECONDS_MAX = 86400

Ready = tuple[list[Any], list[Any]]
# The files to read, those to write, and the time at which the job continues without them.
Wish = tuple[Sequence[Any], Sequence[Any], float | None]
# A job yields a function, because the program can change its wish.
Steps = Generator[Callable[[], Wish], None, None]

# Runs a paused event loop until a timeout, or until a function returns true.
Turn = Callable[[float | None, Callable[[], object]], None]

real_sleep: Callable[[float], None] = functools.partial(processor_time.idle, time.sleep)
# `sockets` replaces it.
real_select: Callable[..., Any] = select.select
# Runs the handler of a signal that has arrived.
deliver_signal: Callable[[], None] | None = None
# The functions that tell whether a placeholder's descriptor has input.
polled: dict[int, Callable[[], bool]] = {}
jobs: list["Job"] = []
# The jobs that are running, each within a wait of the one before.
running: list["Job"] = []
# The held locks, each with the time of the first wait that has seen it.
held: dict[object, float | None] = {}
# Whether jobs should not call the program now, because it holds a lock that they may need.
is_guarded = False
# Whether that wait is for an event or the like, which may need a callback all the same.
expects_callback = False
# The event loops that a function has interrupted, each with a way to turn it, if any.
paused_loops: list[Turn | None] = []
_signals_checked = 0.0


class Deadlock(RuntimeError):
    """If it leaves a job, it ends the program, which would go on without that job."""

    def __str__(self) -> str:
        return (
            "this function waits for code that it has interrupted, which needs a thread"
        )


class Switch(Exception):
    """Covers an exception of the interrupted code, which may have another user's data."""

    def __str__(self) -> str:
        return "unrelated code is waiting within an `except` block"


class Job:
    def __init__(
        self,
        thread: threading.Thread,
        steps: Steps,
        is_awaited: Callable[[], bool] | None,
    ) -> None:
        """Only a job that the program calls, as it does an event loop, has `is_awaited`."""
        self.thread = thread
        self.context = contextvars.Context()
        self.steps, self.is_awaited = steps, is_awaited
        self.wish: Callable[[], Wish] = lambda: ((), (), 0)
        self.last_step = time.monotonic()

    def step(self) -> None:
        running.append(self)
        try:
            with outside_of_event_loop(), identity.acting_as(self.thread):
                self.wish = self.context.run(apart, next, self.steps)
        except StopIteration:
            pass
        finally:
            running.pop()
            self.last_step = time.monotonic()
            if not self.steps.gi_frame:  # type: ignore[attr-defined]
                jobs.remove(self)


@contextlib.contextmanager
def outside_of_event_loop(turn: Turn | None = None) -> Iterator[None]:
    """Lets code start its own event loop, as it could in another thread."""
    loop = asyncio._get_running_loop()
    if not (loop or turn):
        yield
        return
    swap_task = vars(asyncio.tasks)["_swap_current_task"]
    task = loop and swap_task(loop, None)
    asyncio._set_running_loop(None)
    paused_loops.append(turn)
    try:
        yield
    finally:
        paused_loops.pop()
        asyncio._set_running_loop(loop)
        if loop:
            swap_task(loop, task)


def apart(function: Callable[..., Any], *args: Any) -> Any:
    """Calls a function of another thread. Python cannot clear the handled exception."""
    if sys.exception() is None:
        return function(*args)
    try:
        raise Switch
    except Switch as switch:
        switch.__context__ = None
        return function(*args)


def catch_up() -> None:
    """Gives each job a step."""
    for _ in jobs:
        wait(timeout=0)


def is_needed() -> bool:
    """Whether anything would suffer from a call that blocks."""
    return bool(jobs or deliver_signal)


def wait(
    readers: Sequence[Any] = (),
    writers: Sequence[Any] = (),
    timeout: float | None = None,
    is_done: Callable[[], object] | None = None,
) -> Ready:
    """Returns the files that are ready. It also ends at the timeout, or once it is done."""
    global _signals_checked, is_guarded, expects_callback
    end = None if timeout is None else time.monotonic() + timeout
    while True:
        now, times = time.monotonic(), [] if end is None else [end]
        if deliver_signal:
            if now >= _signals_checked + SIGNAL_SECONDS:
                _signals_checked = now
                deliver_signal()
            times.append(_signals_checked + SIGNAL_SECONDS)
        if is_done and is_done():
            return [], []
        wishes = {}
        if jobs:
            is_for_job = timeout is None and not readers and is_done is not None
            guard_end = _guard_end(now, is_for_job=is_for_job)
            is_guarded, expects_callback = guard_end > now, is_done is not None
            times += [guard_end] if is_guarded else []
            wishes = {job: job.wish() for job in jobs if job not in running}
        all_readers, all_writers = [*readers], [*writers]
        for reading, writing, due in wishes.values():
            all_readers += reading
            all_writers += writing
            times += [] if due is None else [due]
        seconds = min(times) - now if times else SLEEP_SECONDS_MAX
        readable, writable = _select(all_readers, all_writers, seconds)
        if not wishes:
            ready = readable, writable
        else:
            ready = _among(readers, readable), _among(writers, writable)
        for job, (reading, writing, due) in wishes.items():
            is_due = due is not None and due <= time.monotonic()
            is_ready = _among(reading, readable) or _among(writing, writable)
            if (is_due or is_ready) and job in jobs:
                job.step()
                # It may have closed the files of the others.
                jobs.sort(key=lambda other: other.last_step)
                break
        if any(ready) or (end is not None and end <= time.monotonic()):
            return ready


def sleep(seconds: float, /) -> None:
    if not is_needed() or not seconds >= 0:
        return real_sleep(seconds)
    wait(timeout=seconds)


def pause() -> None:
    """`signal.pause`. Only one signal can arrive."""
    expected = deliver_signal
    wait(is_done=lambda: deliver_signal is not expected)


def select_files(
    readers: Any, writers: Any, _: Any, timeout: float | None = None, /
) -> tuple[list[Any], list[Any], list[Any]]:
    if timeout is not None and timeout < 0:
        raise ValueError("timeout must be non-negative")
    return *wait([*readers], [*writers], timeout), []


def _guard_end(now: float, *, is_for_job: bool) -> float:
    """Only a callback can end an endless wait, unless the program is calling a job."""
    if is_for_job and not any(job.is_awaited and job.is_awaited() for job in jobs):
        return now
    held.update({lock: now for lock, since in held.items() if since is None})
    return (
        max((since or now) + POSTPONE_SECONDS for since in held.values())
        if held
        else now
    )


def _among(wanted: Sequence[Any], ready: list[Any]) -> list[Any]:
    return [item for item in wanted if item in ready]


def _select(readers: list[Any], writers: list[Any], seconds: float) -> Ready:
    seconds = min(max(seconds, 0), SLEEP_SECONDS_MAX)
    readable: list[Any] = []
    writable: list[Any] = []
    if polled:
        own = [item for item in readers if _descriptor(item) in polled]
        readable = [item for item in own if polled[_descriptor(item)]()]
        writable = [item for item in writers if _descriptor(item) in polled]
        readers = [item for item in readers if item not in own]
        writers = [item for item in writers if item not in writable]
        seconds = min(seconds, POLL_SECONDS) if own else seconds
        seconds = 0 if readable or writable else seconds
    if readers or writers:
        found = processor_time.idle(real_select, readers, writers, [], seconds)
        return readable + found[0], writable + found[1]
    if seconds:
        real_sleep(seconds)
    return readable, writable


def _descriptor(item: Any) -> int:
    return item if isinstance(item, int) else int(item.fileno())
