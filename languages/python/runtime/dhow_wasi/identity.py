# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Gives whatever stands in for a thread its own identifier and `threading.local` values."""

import _thread
import asyncio
import contextlib
import sys
import threading
import weakref
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any, NoReturn, Self

current: Any = threading.main_thread()
_get = object.__getattribute__
_set = object.__setattr__


def install() -> None:
    # The import system's locks block without running anything else, so it sees one thread.
    vars(sys.modules["_frozen_importlib"])["_thread"] = SimpleNamespace(**vars(_thread))
    get_ident = staticmethod(lambda: current._ident)
    vars(_thread).update(get_ident=get_ident, _local=Local)
    vars(threading).update(get_ident=get_ident, local=Local)
    policy = vars(asyncio.events)["_BaseDefaultEventLoopPolicy"]
    policy._Local = type("_Local", (Local,), {"_loop": None})


def start(thread: Any) -> None:
    thread._ident = id(thread)
    thread._started.set()


@contextlib.contextmanager
def acting_as(thread: Any) -> Iterator[None]:
    """A thread that `threading` does not list is listed meanwhile."""
    global current
    active = vars(threading)["_active"]
    is_listed = thread._ident in active
    active[thread._ident] = thread
    previous, current = current, thread
    try:
        yield
    finally:
        current = previous
        if not is_listed:
            del active[thread._ident]


class _Values:
    """The attributes of one `Local`, by thread."""

    def __init__(self, own: dict[str, Any], args: Any, options: Any) -> None:
        self.by_thread = weakref.WeakKeyDictionary({current: own})
        self.selected: weakref.ref[Any] = weakref.ref(current)
        self.args = args
        self.options = options


class Local:
    """`threading.local`. Each access first selects the current thread's `__dict__`."""

    __slots__ = ("__dict__", "__values", "__weakref__")

    def __new__(cls, /, *args: Any, **options: Any) -> Self:
        if (args or options) and cls.__init__ is object.__init__:
            raise TypeError("Initialization arguments are not supported")
        self = object.__new__(cls)
        _set(self, "_Local__values", _Values(_get(self, "__dict__"), args, options))
        return self

    def __getattribute__(self, name: str) -> Any:
        _select(self)
        return _get(self, name)

    def __setattr__(self, name: str, value: object) -> None:
        _select(self, name)
        _set(self, name, value)

    def __delattr__(self, name: str) -> None:
        _select(self, name)
        object.__delattr__(self, name)

    def __reduce__(self) -> NoReturn:
        raise TypeError("cannot pickle '_thread._local' object")


def _select(local: Local, changed: str = "") -> None:
    if changed == "__dict__":
        raise AttributeError("the attribute '__dict__' is read-only")
    values: _Values = _get(local, "_Local__values")
    if values.selected() is current:
        return
    is_new = current not in values.by_thread
    _set(local, "__dict__", values.by_thread.setdefault(current, {}))
    values.selected = weakref.ref(current)
    if is_new:
        try:
            type(local).__init__(local, *values.args, **values.options)
        except BaseException:
            # The next access tries again.
            del values.by_thread[current]
            values.selected = weakref.ref(values)
            raise
        # `__init__` may have waited, and another thread may have used the object.
        _select(local)
