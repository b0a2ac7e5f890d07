# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""An outgoing TCP connection on wasi:sockets, which wasi:tls can take over."""

import contextlib
import errno
import os
import socket
import struct
import time
from collections.abc import Callable
from typing import Any

from componentize_py_types import Err, Ok
from wit_world.imports import (
    instance_network,
    monotonic_clock,
    network,
    poll,
    tcp,
    tcp_create_socket,
    tls,
)
from wit_world.imports.streams import InputStream, OutputStream, StreamError_Closed

from . import processor_time
from .http import READ_BYTES, drop

ERRORS = {
    network.ErrorCode.ACCESS_DENIED: errno.EACCES,
    network.ErrorCode.CONNECTION_ABORTED: errno.ECONNABORTED,
    network.ErrorCode.CONNECTION_REFUSED: errno.ECONNREFUSED,
    network.ErrorCode.CONNECTION_RESET: errno.ECONNRESET,
    network.ErrorCode.INVALID_ARGUMENT: errno.EINVAL,
    network.ErrorCode.INVALID_STATE: errno.ENOTCONN,
    network.ErrorCode.NEW_SOCKET_LIMIT: errno.EMFILE,
    network.ErrorCode.REMOTE_UNREACHABLE: errno.EHOSTUNREACH,
    network.ErrorCode.TIMEOUT: errno.ETIMEDOUT,
}
# The options of a socket, each with its name in WASI and the unit of its value there.
OPTIONS = {
    (socket.IPPROTO_IP, socket.IP_TTL): ("hop_limit", 1),
    (socket.IPPROTO_IPV6, socket.IPV6_UNICAST_HOPS): ("hop_limit", 1),
    (socket.IPPROTO_TCP, socket.TCP_KEEPCNT): ("keep_alive_count", 1),
    (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE): ("keep_alive_idle_time", 10**9),
    (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL): ("keep_alive_interval", 10**9),
    (socket.SOL_SOCKET, socket.SO_KEEPALIVE): ("keep_alive_enabled", 1),
    (socket.SOL_SOCKET, socket.SO_RCVBUF): ("receive_buffer_size", 1),
    (socket.SOL_SOCKET, socket.SO_SNDBUF): ("send_buffer_size", 1),
}
# How long a closing connection may take to pass on what was written to it.
LINGER_SECONDS = 5


def os_error(code: int) -> OSError:
    return OSError(code, os.strerror(code))


def wait(pollables: list[poll.Pollable], seconds: float | None) -> None:
    """Waits for one of the pollables, and frees them."""
    if seconds is not None:
        nanoseconds = int(min(max(seconds, 0) * 1e9, 2**62))
        pollables.append(monotonic_clock.subscribe_duration(nanoseconds))
    if not pollables:
        raise RuntimeError("deadlock: nothing can end this wait")
    processor_time.idle(poll.poll, pollables)
    drop(*pollables)


def wait_until(
    is_ready: Callable[[], bool],
    subscribe: Callable[[], poll.Pollable],
    timeout: float | None,
) -> None:
    started = time.monotonic()
    while not is_ready():
        if timeout == 0:
            raise os_error(errno.EAGAIN)
        left = None if timeout is None else started + timeout - time.monotonic()
        if left is not None and left <= 0:
            raise TimeoutError("timed out")
        wait([subscribe()], left)


class Connection:
    def __init__(self, family: int, peer: Any) -> None:
        self.family, self.peer = family, peer
        self.streams: tuple[InputStream, OutputStream] | None = None
        self.session: tls.ClientConnection | None = None
        self.handshake: tls.FutureClientStreams | None = None
        # Why the handshake has failed.
        self.refusal: str | None = None
        # The arguments of an OSError. The exception's frames would keep the socket open.
        self.failure: tuple[int, str] | None = None
        # WASI accepts no option while it connects.
        self.pending_options: dict[tuple[int, int], int] = {}
        self.received = bytearray()
        self.has_ended = self.allows_truncation = False
        packed, port = socket.inet_pton(family, peer[0]), peer[1]
        address: network.IpSocketAddress
        if family == socket.AF_INET:
            version = network.IpAddressFamily.IPV4
            v4 = network.Ipv4SocketAddress(port, struct.unpack("4B", packed))
            address = network.IpSocketAddress_Ipv4(v4)
        else:
            version = network.IpAddressFamily.IPV6
            v6 = network.Ipv6SocketAddress(port, 0, struct.unpack("!8H", packed), 0)
            address = network.IpSocketAddress_Ipv6(v6)
        self.socket: tcp.TcpSocket = _call(tcp_create_socket.create_tcp_socket, version)
        _call(self.socket.start_connect, instance_network.instance_network(), address)

    def local_address(self) -> tuple[Any, ...]:
        local = _call(self.socket.local_address).value
        layout = "4B" if self.family == socket.AF_INET else "!8H"
        host = socket.inet_ntop(self.family, struct.pack(layout, *local.address))
        return (host, local.port, *self.peer[2:])

    def option(self, option: tuple[int, int]) -> int:
        name, unit = OPTIONS[option]
        return int(_call(getattr(self.socket, name)) // unit)

    def set_options(self, options: dict[tuple[int, int], int]) -> None:
        """The C library has checked the values, so only a lost connection refuses them."""
        self.pending_options |= options
        while self.pending_options and (self.streams or self.handshake):
            option, value = self.pending_options.popitem()
            name, unit = OPTIONS[option]
            is_flag = name == "keep_alive_enabled"
            with contextlib.suppress(Err):
                getattr(self.socket, f"set_{name}")(
                    bool(value) if is_flag else value * unit
                )

    def check(self) -> None:
        if self.failure:
            raise OSError(*self.failure)

    def is_connected(self) -> bool:
        self.is_settled()
        return bool(self.streams or self.handshake)

    def is_settled(self) -> bool:
        """Whether the attempt to connect, or the handshake, has succeeded or failed."""
        if self.handshake:
            return self._has_handshake_ended(self.handshake)
        if not self.streams and not self.failure:
            try:
                self.streams = self.socket.finish_connect()
                self.set_options({})
            except Err as error:
                if error.value == network.ErrorCode.WOULD_BLOCK:
                    return False
                self.failure = _describe(error.value)
        return True

    def is_readable(self) -> bool:
        is_waiting = not (self.received or self.has_ended or self.failure)
        if is_waiting and self.is_settled() and self.streams:
            try:
                self.received += self.streams[0].read(READ_BYTES)
            except Err as error:
                if isinstance(error.value, StreamError_Closed):
                    self.has_ended = True
                else:
                    reason = error.value.value.to_debug_string()
                    self.has_ended = self.allows_truncation and "close_notify" in reason
                    self.failure = (
                        None if self.has_ended else (errno.ECONNRESET, reason)
                    )
        return bool(self.received or self.has_ended or self.failure)

    def is_writable(self) -> bool:
        try:
            return self.is_settled() and (
                not self.streams or self.streams[1].check_write() > 0
            )
        except Err:
            return True

    def on_readable(self) -> poll.Pollable:
        return self.streams[0].subscribe() if self.streams else self._on_settled()

    def on_writable(self) -> poll.Pollable:
        return self.streams[1].subscribe() if self.streams else self._on_settled()

    def _on_settled(self) -> poll.Pollable:
        return (self.handshake or self.socket).subscribe()

    def peek(self, size: int, timeout: float | None) -> bytes:
        wait_until(self.is_readable, self.on_readable, timeout)
        if not self.received:
            self.check()
        return bytes(self.received[:size])

    def write(self, data: memoryview, timeout: float | None) -> int:
        wait_until(self.is_writable, self.on_writable, timeout)
        self.check()
        assert self.streams, "a settled connection has streams or has failed"
        try:
            part = bytes(data[: min(self.streams[1].check_write(), READ_BYTES)])
            self.streams[1].write(part)
            self.streams[1].flush()
        except Err:
            raise os_error(errno.EPIPE) from None
        return len(part)

    def begin_tls(self, name: str, timeout: float | None) -> None:
        wait_until(self.is_writable, self.on_writable, timeout)
        self.check()
        if self.session or self.received or not self.streams:
            self.refusal = (
                "the connection is already encrypted, or has unread plain text"
            )
            return
        streams, self.streams = self.streams, None
        self.handshake = tls.ClientHandshake.finish(tls.ClientHandshake(name, *streams))

    def finish_tls(self, timeout: float | None) -> str | None:
        """Returns the reason if the handshake has failed."""
        wait_until(self.is_settled, self.on_writable, timeout)
        return self.refusal

    def _has_handshake_ended(self, handshake: tls.FutureClientStreams) -> bool:
        result: Any = handshake.get()
        if result is None:
            return False
        self.handshake = None
        drop(handshake)
        outcome = result.value
        if isinstance(outcome, Ok):
            self.session, self.streams = outcome.value[0], outcome.value[1:]
        else:
            self.refusal = outcome.value.to_debug_string()
            self.failure = errno.ENOTCONN, "the TLS handshake has failed"
        return True

    def shutdown(self, how: int) -> None:
        if how not in (socket.SHUT_RD, socket.SHUT_WR, socket.SHUT_RDWR):
            raise os_error(errno.EINVAL)
        self.has_ended |= how != socket.SHUT_WR
        if how != socket.SHUT_RD:
            self._linger()
            if self.session:
                self.session.close_output()
            else:
                _call(self.socket.shutdown, tcp.ShutdownType.SEND)

    def close(self) -> None:
        self._linger()
        drop(*self.streams or (), self.handshake, self.session, self.socket)

    def _linger(self) -> None:
        if self.streams and not self.is_writable():
            wait([self.on_writable()], LINGER_SECONDS)


def _call(function: Callable[..., Any], *args: object) -> Any:
    try:
        return function(*args)
    except Err as error:
        raise OSError(*_describe(error.value)) from None


def _describe(code: network.ErrorCode) -> tuple[int, str]:
    if code in ERRORS:
        return ERRORS[code], os.strerror(ERRORS[code])
    return errno.EIO, code.name
