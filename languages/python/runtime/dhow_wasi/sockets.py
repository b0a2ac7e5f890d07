# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Puts a `Connection` behind each outgoing TCP socket.

The C library hides the streams that wasi:tls needs. It still provides the descriptor,
and serves UDP and bound sockets.
"""

import asyncio
import errno
import ipaddress
import os
import select
import selectors
import socket
import struct
import time
from collections.abc import Callable, Iterable
from typing import Any, TypeVar

from . import processor_time, waiting
from .connection import OPTIONS, Connection, os_error, wait, wait_until

# How often `select` looks at the C library's descriptors while it waits for connections.
MIXED_POLL_SECONDS = 0.01
PEEK = getattr(socket, "MSG_PEEK", 0)
RECEIVING = socket.SOL_SOCKET, socket.SO_RCVTIMEO
SENDING = socket.SOL_SOCKET, socket.SO_SNDTIMEO
# The layouts of those options by size. Programs pack two `long`s, which have 32 bits here.
TIMEVALS = {8: "ii", 16: "qq"}

# By descriptor. This also keeps the collector from freeing resources in the wrong order.
connections: dict[int, Connection] = {}
_T = TypeVar("_T")
_select = select.select
_resolve = socket.getaddrinfo


def install() -> None:
    vars(socket).update(socket=Socket, getaddrinfo=_getaddrinfo)
    vars(select)["select"] = waiting.select_files
    waiting.real_select = select_any
    # Without `poll`, libraries fall back to `select`.
    vars(select).pop("poll", None)
    vars(selectors).pop("PollSelector", None)
    vars(selectors)["DefaultSelector"] = selectors.SelectSelector
    selectors.SelectSelector._select = staticmethod(waiting.select_files)  # type: ignore[attr-defined]
    # Without `sendmsg`, asyncio loses the data of a `send` that would block. With it, an
    # empty buffer would never leave the queue, but only `writelines` could add one.
    transports = vars(asyncio.selector_events)
    transports.update(_HAS_SENDMSG=True, SC_IOV_MAX=1)
    transports[
        "_SelectorSocketTransport"
    ].writelines = asyncio.WriteTransport.writelines


def _getaddrinfo(
    host: Any, port: Any, family: int = 0, type: int = 0, proto: int = 0, flags: int = 0
) -> list[Any]:
    """The C library always answers for TCP, and takes a missing host for the loopback."""
    if host is None and flags & socket.AI_PASSIVE:
        host = "::" if family == socket.AF_INET6 else "0.0.0.0"
    if host and flags & socket.AI_NUMERICHOST:
        host = os.fsdecode(host)
        try:
            host = str(
                ipaddress.ip_address(host if ":" in host else socket.inet_aton(host))
            )
        except (OSError, ValueError):
            raise socket.gaierror(socket.EAI_NONAME, "Name does not resolve") from None
    found = _resolve(host, port, family, type, proto, flags)
    if type != socket.SOCK_DGRAM and proto != socket.IPPROTO_UDP:
        return [(*it[:2], socket.IPPROTO_TCP, *it[3:]) for it in found]
    return [(it[0], socket.SOCK_DGRAM, socket.IPPROTO_UDP, *it[3:]) for it in found]


class Socket(socket.socket):
    is_bound = False

    def __init__(
        self, family: int = -1, type: int = -1, proto: int = -1, fileno: Any = None
    ) -> None:
        super().__init__(family, type, proto, fileno)
        self._options: dict[tuple[int, int], int] = {}
        # The seconds of RECEIVING and SENDING, or 0 for no limit.
        self._limits: dict[tuple[int, int], float] = {}
        if fileno is None:
            # An earlier socket with this descriptor may have been closed by `os.close`.
            self._disconnect()

    def bind(self, address: Any) -> None:
        super().bind(address)
        # Clients such as paho-mqtt ask for any address, which a `Connection` has too.
        self.is_bound = address[:2] not in [("", 0), ("0.0.0.0", 0), ("::", 0)]

    def connect(self, address: Any) -> None:
        if self.type != socket.SOCK_STREAM or self.is_bound or self.fileno() < 0:
            return super().connect(address)
        if earlier := self._connection():
            is_connected = earlier.is_connected()
            earlier.check()
            raise os_error(errno.EISCONN if is_connected else errno.EALREADY)
        found = socket.getaddrinfo(address[0], address[1], self.family, self.type)
        connection = connections[self.fileno()] = Connection(self.family, found[0][4])
        connection.set_options(self._options)
        if self.gettimeout() == 0:
            raise os_error(errno.EINPROGRESS)
        try:
            self._timed(
                SENDING, wait_until, connection.is_settled, connection.on_writable
            )
            connection.check()
        except OSError:
            self._disconnect()
            raise

    def connect_ex(self, address: Any) -> int:
        try:
            self.connect(address)
        except socket.gaierror:
            raise
        except OSError as error:
            return error.errno or errno.EAGAIN
        return 0

    def listen(self, *backlog: Any) -> None:
        if self._connection():
            raise os_error(errno.EINVAL)
        super().listen(*backlog)

    def accept(self) -> Any:
        self._wait_for_input()
        accepted: Any = processor_time.idle(super().accept)
        accepted[0]._disconnect()
        accepted[0].is_bound = True
        return accepted

    def recvfrom(self, size: int, flags: int = 0) -> Any:
        self._wait_for_input()
        return processor_time.idle(super().recvfrom, size, flags)

    def recv(self, size: int, flags: int = 0) -> bytes:
        if size < 0:
            raise ValueError("negative buffersize in recv")
        if size:
            self._wait_for_input()
        if not (connection := self._connection(flags & ~PEEK)):
            return bytes(processor_time.idle(super().recv, size, flags))
        data = self._timed(RECEIVING, connection.peek, size) if size else b""
        if not flags:
            del connection.received[: len(data)]
        return data

    def recv_into(self, buffer: Any, nbytes: int = 0, flags: int = 0) -> int:
        view = memoryview(buffer).cast("B")
        data = self.recv(nbytes or len(view), flags)
        view[: len(data)] = data
        return len(data)

    def send(self, data: Any, flags: int = 0) -> int:
        if connection := self._connection(flags):
            return self._timed(SENDING, connection.write, memoryview(data).cast("B"))
        try:
            return self._timed(SENDING, self._send_within, data, flags)
        except OSError as error:
            # This is the C library's error for a stream that the peer has closed.
            if error.errno == errno.EIO and self.type == socket.SOCK_STREAM:
                raise os_error(errno.EPIPE) from None
            raise

    def _send_within(self, data: Any, flags: int, timeout: float | None) -> int:
        """The C library ignores SO_SNDTIMEO."""
        if timeout == self.gettimeout():
            return super().send(data, flags)
        self.settimeout(timeout)
        try:
            return super().send(data, flags)
        finally:
            self.settimeout(None)

    def sendall(self, data: Any, flags: int = 0) -> None:
        view = memoryview(data).cast("B")
        while view:
            view = view[self.send(view, flags) :]

    def sendmsg(
        self, buffers: Any, ancdata: Any = (), flags: int = 0, address: Any = None, /
    ) -> int:
        if ancdata:
            raise OSError(errno.ENOTSUP, "ancillary data is not supported")
        parts = [*buffers]
        data = parts[0] if len(parts) == 1 else b"".join(parts)
        return self.sendto(data, flags, address) if address else self.send(data, flags)

    def shutdown(self, how: int) -> None:
        connection = self._connection()
        return connection.shutdown(how) if connection else super().shutdown(how)

    def getpeername(self) -> Any:
        connection = self._connection()
        if connection and not connection.is_connected():
            raise os_error(errno.ENOTCONN)
        return connection.peer if connection else super().getpeername()

    def getsockname(self) -> Any:
        connection = self._connection()
        return connection.local_address() if connection else super().getsockname()

    def getsockopt(self, *args: Any) -> Any:
        connection = self._connection()
        if connection and args == (socket.SOL_SOCKET, socket.SO_ERROR):
            return connection.failure[0] if connection.failure else 0
        if connection and connection.streams and args in OPTIONS:
            return connection.option(args)
        return super().getsockopt(*args)

    def setsockopt(self, level: int, name: int, /, *value: Any) -> None:
        if (level, name) in (RECEIVING, SENDING):
            return self._set_limit((level, name), value[0])
        super().setsockopt(level, name, *value)
        if (level, name) in OPTIONS:
            self._options[level, name] = super().getsockopt(level, name)
            if connection := self._connection():
                connection.set_options(self._options)

    def _set_limit(self, option: tuple[int, int], value: Any) -> None:
        if isinstance(value, int | None) or len(value) not in TIMEVALS:
            raise os_error(errno.EINVAL)
        seconds, microseconds = struct.unpack(TIMEVALS[len(value)], value)
        super().setsockopt(*option, struct.pack("qq", seconds, microseconds))
        self._limits[option] = seconds + microseconds / 1e6

    def _timed(
        self, option: tuple[int, int], call: Callable[..., _T], *args: Any
    ) -> _T:
        """Adds the timeout to the arguments. The option applies only to a blocking socket."""
        timeout = self.gettimeout()
        if timeout is not None or not self._limits.get(option):
            return call(*args, timeout)
        try:
            return call(*args, self._limits[option])
        except TimeoutError as error:
            raise os_error(error.errno or errno.EAGAIN) from None

    def _wait_for_input(self) -> None:
        if waiting.is_needed() or self._limits:
            self._timed(RECEIVING, self._wait_until_readable)

    def _wait_until_readable(self, timeout: float | None) -> None:
        may_block = timeout != 0 and self.fileno() >= 0
        if may_block and not waiting.wait([self], (), timeout)[0]:
            raise TimeoutError("timed out")

    def _connection(self, flags: int = 0) -> Connection | None:
        connection = connections.get(self.fileno())
        if connection and flags:
            raise OSError(errno.ENOTSUP, f"the flags {flags} are not supported")
        return connection

    def _disconnect(self) -> None:
        if connection := connections.pop(self.fileno(), None):
            connection.close()

    def _real_close(self) -> None:
        self._disconnect()
        super()._real_close()  # type: ignore[misc]

    __del__ = _real_close


def select_any(
    readers: Iterable[Any],
    writers: Iterable[Any],
    _: Iterable[Any],
    timeout: float | None = None,
) -> tuple[list[Any], list[Any], list[Any]]:
    (reading, other_readers), (writing, other_writers) = _sort(readers), _sort(writers)
    has_others = other_readers or other_writers
    if has_others and not (reading or writing):
        return _select(other_readers, other_writers, [], timeout)
    started, has_waited = time.monotonic(), False
    while True:
        readable = [item for item, connection in reading if connection.is_readable()]
        writable = [item for item, connection in writing if connection.is_writable()]
        if has_others:
            others = _select(other_readers, other_writers, [], 0)
            readable, writable = readable + others[0], writable + others[1]
        left = None if timeout is None else started + timeout - time.monotonic()
        # Even without a timeout it waits once, which lets the node notice new data.
        is_late = left is not None and left <= 0 and (has_waited or not reading)
        if readable or writable or is_late:
            return readable, writable, []
        if has_others and (left is None or left > MIXED_POLL_SECONDS):
            left = MIXED_POLL_SECONDS
        pollables = [connection.on_readable() for _, connection in reading]
        wait(pollables + [connection.on_writable() for _, connection in writing], left)
        has_waited = True


def _sort(items: Iterable[Any]) -> tuple[list[tuple[Any, Connection]], list[Any]]:
    ours, others = [], []
    for item in items:
        descriptor = item if isinstance(item, int) else item.fileno()
        if descriptor in connections:
            ours.append((item, connections[descriptor]))
        else:
            others.append(item)
    return ours, others
