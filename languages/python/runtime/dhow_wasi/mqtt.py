# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""The job that stands in for the network thread of paho-mqtt."""

import contextlib
import functools
import time
from collections import deque
from collections.abc import Callable, Iterator
from typing import Any

from . import waiting
from .waiting import Steps, Wish

# The interval at which paho-mqtt checks whether a keep-alive is due.
TICK_SECONDS = 0.5
# Version 1 of paho-mqtt has numbers for its states.
MQTT_STATES = {2: "DISCONNECTING", 3: "CONNECT_ASYNC"}
# The types of the packets that lead to `on_message`: PUBLISH and PUBREL.
MESSAGE_PACKETS = (3, 6)
OTHER_CALLBACKS = "connect connect_fail disconnect log publish subscribe unsubscribe"
# With this many postponed callbacks or bytes, a client stops reading from its broker.
POSTPONED_MAX, POSTPONED_BYTES_MAX = 1000, 8 << 20


class _Inbox:
    """Postpones callbacks while the program holds a lock. Messages stay unacknowledged."""

    def __init__(self, client: Any) -> None:
        self.client, self.size = client, 0
        self.packets: deque[Any] = deque()
        self.calls: deque[Callable[[], object]] = deque()

    def __len__(self) -> int:
        return len(self.packets) + len(self.calls)

    def is_full(self) -> bool:
        return len(self) >= POSTPONED_MAX or self.size >= POSTPONED_BYTES_MAX

    def is_due(self) -> bool:
        if waiting.is_guarded:
            return bool(self.calls) and waiting.expects_callback
        return bool(self)

    @contextlib.contextmanager
    def receiving(self) -> Iterator[None]:
        self.deliver()
        fields = vars(self.client)
        is_quiet = waiting.is_guarded and not waiting.expects_callback
        names = [f"_on_{it}" for it in OTHER_CALLBACKS.split()] if is_quiet else []
        saved = {name: fields[name] for name in names if fields.get(name)}
        fields |= {k: functools.partial(self._postpone, v) for k, v in saved.items()}
        fields["_packet_handle"] = self._receive
        try:
            yield
        finally:
            del fields["_packet_handle"]
            fields |= saved

    def _postpone(self, callback: Callable[..., object], *args: Any) -> None:
        self.calls.append(functools.partial(callback, *args))

    def _receive(self) -> Any:
        packet = self.client._in_packet
        must_wait = waiting.is_guarded or self.packets
        if not (must_wait and packet["command"] >> 4 in MESSAGE_PACKETS):
            return type(self.client)._packet_handle(self.client)
        self.packets.append(packet)
        self.size += len(packet["packet"])
        return 0

    def deliver(self) -> None:
        if not self.is_due():
            return
        partial, has_packets = self.client._in_packet, not waiting.is_guarded
        while self.calls:
            self.calls.popleft()()
        try:
            while has_packets and self.packets:
                packet = self.client._in_packet = self.packets.popleft()
                self.size -= len(packet["packet"])
                type(self.client)._packet_handle(self.client)
        finally:
            self.client._in_packet = partial


def run(client: Any) -> Steps:
    """Behaves as `loop_forever(retry_first_connection=True)`, which cannot pause."""
    # Releases before 1.6 have only the public method.
    turn = getattr(client, "_loop", client.loop)
    inbox = _Inbox(client)

    def advance() -> Any:
        with inbox.receiving():
            return turn(0) if client.socket() else True

    def until_due() -> Wish:
        return (), (), 0 if inbox.is_due() else None

    def is_in(*states: str) -> bool:
        name = getattr(client._state, "name", MQTT_STATES.get(client._state, ""))
        return name.endswith(states)

    def is_stopped() -> bool:
        return client._thread_terminate or is_in("DISCONNECTING", "DISCONNECTED")

    def wish() -> Wish:
        sock = client.socket()
        is_idle = not (client._out_packet or client._out_messages)
        if sock is None or inbox.is_due() or (client._thread_terminate and is_idle):
            return (), (), 0
        return [sock], [sock] if client.want_write() else [], due

    try:
        must_connect = is_in("CONNECT_ASYNC")
        while True:
            if must_connect:
                with inbox.receiving():
                    try:
                        client.reconnect()
                    except OSError:
                        getattr(client, "_handle_on_connect_fail", int)()
            while not advance():
                has_output = client._out_packet or client._out_messages
                is_ending = client._thread_terminate and not has_output
                if is_ending and not inbox:
                    return
                due = time.monotonic() + TICK_SECONDS
                yield until_due if is_ending or inbox.is_full() else wish
            while inbox:
                yield until_due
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
