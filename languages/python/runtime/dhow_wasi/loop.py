# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Makes asyncio work without threads and interrupts.

A function that would get a thread runs in place. While it waits for an event, a queue or
a pool, the loop turns within that wait, because only other tasks can end it. Functions
that overlap in this way have the identities of different threads.
"""

import asyncio
import contextvars
import functools
import itertools
import selectors
import signal
import threading
import time
import weakref
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any

from . import identity, waiting

# How long a waiting function keeps out those of later tasks, which would wait on top of it.
PRIORITY_SECONDS = 1
# The functions that can wait on top of each other.
DEPTH_MAX = 8

# Turns the errors of `concurrent.futures` into asyncio's.
_convert_error = vars(asyncio.futures)["_convert_future_exc"]
_numbers = itertools.count()
# The number of each task's first call, and how many calls it has made.
_progress: weakref.WeakKeyDictionary[Any, tuple[int, int]] = weakref.WeakKeyDictionary()


@dataclass
class Pool:
    """The identities of an executor's threads. The one that was used last goes first."""

    free: int = DEPTH_MAX
    initialize: Callable[[], object] = bool
    idle: list[tuple[threading.Thread, contextvars.Context]] = field(
        default_factory=list
    )

    def run(self, function: Callable[[], Any]) -> Any:
        if not self.idle:
            new = threading.Thread(daemon=True)
            context = contextvars.Context()
            identity.start(new)
            with identity.acting_as(new):
                context.run(self.initialize)
            self.idle.append((new, context))
        thread, context = self.idle.pop()
        try:
            with identity.acting_as(thread):
                return context.run(function)
        finally:
            self.idle.append((thread, context))


_pools: weakref.WeakKeyDictionary[object, Pool] = weakref.WeakKeyDictionary()


@dataclass(eq=False)
class Call:
    future: asyncio.Future[Any]
    function: Callable[[], Any]
    pool: Pool
    # The thread of the event loop.
    caller: threading.Thread
    task: int
    step: int
    # Whether its present wait has ended.
    is_over: Callable[[], object] = bool
    postponed: list["Call"] = field(default_factory=list)

    def is_ahead_of(self, other: "Call") -> bool:
        """Only such a call is likely to release what the other waits for."""
        return self.task < other.task or self.step > other.step


class Loop(asyncio.selector_events.BaseSelectorEventLoop):
    _default_executor: Any
    _ready: Any
    _run_once: Callable[[], None]

    def __init__(self, selector: selectors.BaseSelector | None = None) -> None:
        own: Any = selectors.SelectSelector()
        own._select = self._select
        # The calls that are running, each within a wait of the one before.
        self._calls: list[Call] = []
        super().__init__(selector or own)

    def run_in_executor(  # type: ignore[override]
        self, executor: Any, func: Callable[..., Any], *args: Any
    ) -> asyncio.Future[Any]:
        executor = executor or self._default_executor
        if executor and not isinstance(executor, ThreadPoolExecutor):
            return super().run_in_executor(executor, func, *args)
        pool = _pools.get(executor or self)
        if not pool:
            pool = _pools[executor or self] = _pool_of(executor)
        function = functools.partial(func, *args)
        future = self.create_future()
        owner = asyncio.current_task(self) or future
        task, step = _progress.get(owner) or (next(_numbers), 0)
        _progress[owner] = task, step + 1
        self._offer(Call(future, function, pool, identity.current, task, step))
        return future

    def add_signal_handler(  # type: ignore[override]
        self, sig: int, callback: Callable[..., Any], *args: Any
    ) -> None:
        signal.signal(sig, lambda *_: self.call_soon(callback, *args))

    def remove_signal_handler(self, sig: int) -> bool:
        return callable(signal.signal(sig, signal.SIG_DFL))

    def _offer(self, call: Call) -> None:
        depth = len(self._calls)
        has_room = depth < DEPTH_MAX and call.pool.free > 0
        if not depth or (has_room and call.is_ahead_of(self._calls[-1])):
            self._run(call)
        else:
            self._calls[-1].postponed.append(call)

    def _run(self, call: Call) -> None:
        if call.future.done():
            return
        self._calls.append(call)
        call.pool.free -= 1
        try:
            with waiting.outside_of_event_loop(self._turn):
                result = call.pool.run(call.function)
        except Exception as error:  # noqa: BLE001
            if not call.future.done():
                call.future.set_exception(_convert_error(error))
        else:
            if not call.future.done():
                call.future.set_result(result)
        finally:
            self._calls.pop()
            call.pool.free += 1
            for later in call.postponed:
                self.call_soon(self._offer, later)

    def _turn(self, timeout: float | None, is_done: Callable[[], object]) -> None:
        """Runs the loop within a wait of the innermost call."""
        with identity.acting_as(self._calls[-1].caller):
            waiting.apart(self._turn_until, timeout, is_done)

    def _turn_until(self, timeout: float | None, is_done: Callable[[], object]) -> None:
        call, pending = self._calls[-1], len(self._ready)
        free = tick = time.monotonic()
        end = float("inf") if timeout is None else free + timeout
        call.is_over = lambda: is_done() or time.monotonic() >= end
        timer = self.call_at(min(tick, end), int)
        asyncio._set_running_loop(self)
        try:
            while not call.is_over():
                if (now := time.monotonic()) >= tick:
                    if not any(lower.is_over() for lower in self._calls[:-1]):
                        free = now
                    elif now > free + waiting.POSTPONE_SECONDS:
                        raise waiting.Deadlock
                    tick = now + PRIORITY_SECONDS
                    timer.cancel()
                    timer = self.call_at(min(tick, end), self._admit, call)
                self._run_once()
        finally:
            timer.cancel()
            call.is_over = bool
            asyncio._set_running_loop(None)
            # The interrupted turn has counted its callbacks.
            for _ in range(pending - len(self._ready)):
                self.call_soon(int)

    def _admit(self, call: Call) -> None:
        """Runs the postponed calls, since one of them may be what the call waits for."""
        while call is self._calls[-1] and not call.is_over():
            later = next((it for it in call.postponed if it.pool.free > 0), None)
            if not later or len(self._calls) == DEPTH_MAX:
                return
            call.postponed.remove(later)
            self._run(later)

    def _select(self, readers: Any, writers: Any, _: Any, timeout: float | None) -> Any:
        """A job or a signal handler ends the wait if it gives the loop work."""
        is_done = None if timeout == 0 else self._has_work
        return *waiting.wait([*readers], [*writers], timeout, is_done), []

    def _has_work(self) -> object:
        return self._ready or (self._calls and self._calls[-1].is_over())

    def _make_self_pipe(self) -> None:
        """Does nothing, because no other thread can wake the loop."""

    _close_self_pipe = _write_to_self = _make_self_pipe


def _pool_of(executor: Any) -> Pool:
    if not executor:
        return Pool()
    return Pool(executor._max_workers, executor._create_worker_context().initialize)


def install() -> None:
    vars(asyncio).update(EventLoop=Loop, SelectorEventLoop=Loop)
    vars(asyncio.unix_events)["_UnixDefaultEventLoopPolicy"]._loop_factory = Loop
    # componentize-py has already created a policy, with the original `threading.local`.
    vars(asyncio.events)["_event_loop_policy"] = None


def resume() -> None:
    # componentize-py leaves its loop for WASI 0.3 marked as running.
    asyncio._set_running_loop(None)
    asyncio.set_event_loop(None)
