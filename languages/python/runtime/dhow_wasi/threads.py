# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Runs three kinds of threads as jobs, and refuses all others.

They are the network loop of paho-mqtt, an event loop of asyncio, and a server of
`http.server`, which prometheus_client uses. Each is a loop around one `select`.
"""

import asyncio
import selectors
import sys
import threading
import time
import traceback
from typing import Any

from . import identity, mqtt, waiting
from .waiting import Deadlock, Job, Steps, Wish

# How long a client of a server may be silent: before its request, and within it.
IDLE_SECONDS, STALL_SECONDS = 60, 2
REFUSAL = (
    "can't start new thread: Python on Dhow has no threads. Use an asyncio task or a "
    "loop with `time.sleep`, or run the work in its own container"
)


def install() -> None:
    threading.Thread.start = _start  # type: ignore[assignment,method-assign]


def finish() -> None:
    """Does what threads would have done before the interpreter ends."""
    if waiting.jobs:
        waiting.catch_up()
        waiting.wait(is_done=lambda: all(it.thread.daemon for it in waiting.jobs))


def _start(thread: Any) -> None:
    if thread._started.is_set():
        raise RuntimeError("threads can only be started once")
    owner = getattr(thread._target, "__self__", None)
    method = getattr(thread._target, "__name__", "")
    is_awaited = None
    if method == "run_forever" and isinstance(owner, asyncio.BaseEventLoop):
        steps, is_awaited = _run_loop(owner), lambda: _has_work(owner)
    elif method == "serve_forever" and _is(owner, "http.server", "HTTPServer"):
        steps = _serve(owner)
    elif method == "process_request_thread" and _is(owner, "http.server", "HTTPServer"):
        steps = _answer(thread._target, *thread._args)
    elif method == "_thread_main" and _is(owner, "paho.mqtt.client", "Client"):
        steps = mqtt.run(owner)
    else:
        raise RuntimeError(REFUSAL)

    def run() -> Steps:
        try:
            yield from steps
        except Deadlock:
            traceback.print_exc()
            sys.exit(1)
        except (Exception, SystemExit):  # noqa: BLE001
            thread._invoke_excepthook(thread)
        finally:
            del vars(threading)["_active"][thread.ident]

    def join(timeout: float | None = None) -> None:
        if job in waiting.running:
            raise RuntimeError("cannot join current thread")
        waiting.wait(timeout=timeout, is_done=lambda: job not in waiting.jobs)

    job = Job(thread, run(), is_awaited)
    thread.join, thread.is_alive = join, lambda: job in waiting.jobs
    identity.start(thread)
    vars(threading)["_active"][thread.ident] = thread
    waiting.jobs.append(job)


def _is(value: object, module: str, name: str) -> bool:
    return isinstance(value, getattr(sys.modules.get(module), name, ()))


def _has_work(loop: Any) -> bool:
    return bool(loop._ready or asyncio.all_tasks(loop))


def _run_loop(loop: Any) -> Steps:
    def wish() -> Wish:
        keys = loop._selector.get_map().values()
        due = loop._scheduled[0].when() if loop._scheduled else None
        return (
            [key.fd for key in keys if key.events & selectors.EVENT_READ],
            [key.fd for key in keys if key.events & selectors.EVENT_WRITE],
            0 if loop._ready or loop._stopping else due,
        )

    while True:
        loop._run_forever_setup()
        try:
            # With a callback to run, it does not block.
            loop.call_soon(int)
            loop._run_once()
            if loop._stopping:
                return
        finally:
            loop._run_forever_cleanup()
        yield wish


def _serve(server: Any) -> Steps:
    def wish() -> Wish:
        if server._BaseServer__shutdown_request or server.fileno() < 0:
            return (), (), 0
        return () if waiting.is_guarded else [server], (), None

    def get_request() -> Any:
        connection, address = accept()
        connection.settimeout(STALL_SECONDS)
        return connection, address

    accept, server.get_request = server.get_request, get_request
    server._BaseServer__is_shut_down.clear()
    try:
        while not server._BaseServer__shutdown_request:
            if waiting.real_select([server], [], [], 0)[0]:
                server._handle_request_noblock()
            server.service_actions()
            yield wish
    finally:
        server._BaseServer__shutdown_request = False
        server._BaseServer__is_shut_down.set()


def _answer(process: Any, connection: Any, address: Any) -> Steps:
    end = time.monotonic() + IDLE_SECONDS
    yield lambda: ((), (), None) if waiting.is_guarded else ([connection], (), end)
    connection.settimeout(STALL_SECONDS if time.monotonic() < end else 0.001)
    process(connection, address)
