# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Makes asyncio work without threads and signals."""

import asyncio
import selectors
from collections.abc import Callable
from typing import Any


class Loop(asyncio.selector_events.BaseSelectorEventLoop):
    def __init__(self) -> None:
        super().__init__(selectors.SelectSelector())

    def run_in_executor(  # type: ignore[override]
        self, executor: Any, func: Callable[..., Any], *args: Any
    ) -> asyncio.Future[Any]:
        future = self.create_future()
        try:
            future.set_result(func(*args))
        except Exception as error:  # noqa: BLE001
            future.set_exception(error)
        return future

    def _make_self_pipe(self) -> None:
        """Does nothing, because no other thread can wake the loop."""

    _close_self_pipe = _write_to_self = _make_self_pipe


def install() -> None:
    for module in (asyncio, asyncio.events):
        vars(module)["new_event_loop"] = Loop


def resume() -> None:
    # componentize-py leaves its loop for WASI 0.3 marked as running.
    asyncio._set_running_loop(None)
    asyncio.set_event_loop(None)
