# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Makes asyncio work without threads and interrupts."""

import asyncio
import selectors
import signal
from collections.abc import Callable
from typing import Any

from . import waiting


class Loop(asyncio.selector_events.BaseSelectorEventLoop):
    _ready: Any

    def __init__(self, selector: selectors.BaseSelector | None = None) -> None:
        own: Any = selectors.SelectSelector()
        own._select = self._select
        super().__init__(selector or own)

    def run_in_executor(  # type: ignore[override]
        self, executor: Any, func: Callable[..., Any], *args: Any
    ) -> asyncio.Future[Any]:
        future = self.create_future()
        try:
            with waiting.outside_of_event_loop():
                future.set_result(func(*args))
        except Exception as error:  # noqa: BLE001
            future.set_exception(error)
        return future

    def add_signal_handler(  # type: ignore[override]
        self, sig: int, callback: Callable[..., Any], *args: Any
    ) -> None:
        signal.signal(sig, lambda *_: self.call_soon(callback, *args))

    def remove_signal_handler(self, sig: int) -> bool:
        return callable(signal.signal(sig, signal.SIG_DFL))

    def _select(self, readers: Any, writers: Any, _: Any, timeout: float | None) -> Any:
        """A job or a signal handler ends the wait if it schedules a callback."""
        is_done = None if timeout == 0 else lambda: self._ready
        return *waiting.wait([*readers], [*writers], timeout, is_done), []

    def _make_self_pipe(self) -> None:
        """Does nothing, because no other thread can wake the loop."""

    _close_self_pipe = _write_to_self = _make_self_pipe


def install() -> None:
    for module in (asyncio, asyncio.events):
        vars(module)["new_event_loop"] = Loop
    vars(asyncio).update(EventLoop=Loop, SelectorEventLoop=Loop)
    vars(asyncio.unix_events)["_UnixDefaultEventLoopPolicy"]._loop_factory = Loop


def resume() -> None:
    # componentize-py leaves its loop for WASI 0.3 marked as running.
    asyncio._set_running_loop(None)
    asyncio.set_event_loop(None)
    vars(asyncio.events)["_event_loop_policy"] = None
