# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Runs three kinds of threads as jobs, and refuses all others.

They are the network loop of paho-mqtt, an event loop of asyncio, and a server of
`http.server`, which prometheus_client uses. Each is a loop around one `select`.
"""

import _thread
import asyncio
import selectors
import sys
import threading
import time
import traceback
from collections import deque
from typing import Any

from . import waiting
from .locks import Deadlock
from .waiting import Job, Steps, Wish

# How long a client of a server may be silent: before its request, and within it.
IDLE_SECONDS, STALL_SECONDS = 60, 2
# The interval at which paho-mqtt checks whether a keep-alive is due.
TICK_SECONDS = 0.5
# Version 1 of paho-mqtt has numbers for its states.
MQTT_STATES = {2: "DISCONNECTING", 3: "CONNECT_ASYNC"}
# The types of the packets that lead to `on_message`: PUBLISH and PUBREL.
MESSAGE_PACKETS = (3, 6)
# With this many postponed packets or bytes, a client stops reading from its broker.
POSTPONED_MAX, POSTPONED_BYTES_MAX = 1000, 8 << 20
REFUSAL = (
    "can't start new thread: Python on Dhow has no threads. Use an asyncio task or a "
    "loop with `time.sleep`, or run the work in its own container"
)

_threads: dict[Job, Any] = {}


def install() -> None:
    threading.Thread.start = _start  # type: ignore[assignment,method-assign]
    vars(threading)["get_ident"] = _get_ident


def finish() -> None:
    """Does what threads would have done before the interpreter ends."""
    if waiting.jobs:
        for _ in waiting.jobs:
            waiting.wait(timeout=0)
        waiting.wait(is_done=lambda: all(it.daemon for it in _threads.values()))


def _get_ident() -> int:
    return id(waiting.running[-1]) if waiting.running else _thread.get_ident()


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
        steps = _run_mqtt(owner)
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
            del _threads[job], vars(threading)["_active"][id(job)]

    def join(timeout: float | None = None) -> None:
        if job in waiting.running:
            raise RuntimeError("cannot join current thread")
        waiting.wait(timeout=timeout, is_done=lambda: job not in _threads)

    job = Job(run(), is_awaited)
    thread.join, thread.is_alive = join, lambda: job in _threads
    thread._ident = id(job)
    thread._started.set()
    _threads[job] = vars(threading)["_active"][id(job)] = thread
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


class _Inbox:
    """Keeps messages, unacknowledged, that arrive while the program holds a lock."""

    def __init__(self, client: Any) -> None:
        self.client, self.size = client, 0
        self.packets: deque[Any] = deque()

    def is_full(self) -> bool:
        return len(self.packets) >= POSTPONED_MAX or self.size >= POSTPONED_BYTES_MAX

    def receive(self) -> Any:
        packet = self.client._in_packet
        must_wait = waiting.is_guarded or self.packets
        if not (must_wait and packet["command"] >> 4 in MESSAGE_PACKETS):
            return type(self.client)._packet_handle(self.client)
        self.packets.append(packet)
        self.size += len(packet["packet"])
        return 0

    def deliver(self) -> None:
        partial = self.client._in_packet
        try:
            while self.packets:
                packet = self.client._in_packet = self.packets.popleft()
                self.size -= len(packet["packet"])
                type(self.client)._packet_handle(self.client)
        finally:
            self.client._in_packet = partial


def _run_mqtt(client: Any) -> Steps:
    """Behaves as `loop_forever(retry_first_connection=True)`, which cannot pause."""
    # Releases before 1.6 have only the public method.
    turn = getattr(client, "_loop", client.loop)
    inbox = _Inbox(client)

    def advance() -> Any:
        if not waiting.is_guarded:
            inbox.deliver()
        client._packet_handle = inbox.receive
        try:
            return turn(0) if client.socket() else True
        finally:
            del client._packet_handle

    def unguarded() -> Wish:
        return (), (), None if waiting.is_guarded else 0

    def is_in(*states: str) -> bool:
        name = getattr(client._state, "name", MQTT_STATES.get(client._state, ""))
        return name.endswith(states)

    def is_stopped() -> bool:
        return client._thread_terminate or is_in("DISCONNECTING", "DISCONNECTED")

    def wish() -> Wish:
        sock = client.socket()
        is_idle = not (client._out_packet or client._out_messages)
        has_message = inbox.packets and not waiting.is_guarded
        if sock is None or has_message or (client._thread_terminate and is_idle):
            return (), (), 0
        return [sock], [sock] if client.want_write() else [], due

    try:
        must_connect = is_in("CONNECT_ASYNC")
        while True:
            if must_connect:
                try:
                    client.reconnect()
                except OSError:
                    getattr(client, "_handle_on_connect_fail", int)()
            while not advance():
                has_output = client._out_packet or client._out_messages
                is_ending = client._thread_terminate and not has_output
                if is_ending and not inbox.packets:
                    return
                due = time.monotonic() + TICK_SECONDS
                yield unguarded if is_ending or inbox.is_full() else wish
            if inbox.packets:
                yield unguarded
                inbox.deliver()
            if is_stopped() or not getattr(client, "_reconnect_on_failure", True):
                return
            delay = 2 * (client._reconnect_delay or 0) or client._reconnect_min_delay
            client._reconnect_delay = min(delay, client._reconnect_max_delay)
            due = time.monotonic() + client._reconnect_delay
            yield lambda: ((), (), 0 if is_stopped() else due)  # noqa: B023
            if is_stopped():
                return
            must_connect = True
    finally:
        # Version 1 leaves this to `loop_stop`.
        if hasattr(client._state, "name"):
            client._thread = None
