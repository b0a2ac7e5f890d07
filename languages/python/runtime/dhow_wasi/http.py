# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""A request and a response of wasi:http, for both WSGI and ASGI."""

import io
from collections.abc import Iterable
from typing import Any

from componentize_py_types import Err, Ok
from wit_world.imports import types
from wit_world.imports.streams import InputStream, OutputStream, StreamError_Closed

# The largest write that `blocking-write-and-flush` accepts.
WRITE_BYTES_MAX = 4096
READ_BYTES = 65536
# The node sets this header to the address of the connection's other end.
CLIENT_HEADER = "dhow-client-addr"
# The node manages the connection, and refuses these in a response.
CONNECTION_HEADERS = {"connection", "keep-alive", "te", "transfer-encoding", "upgrade"}


def drop(*resources: Any) -> None:
    """Frees resources in order. Freeing a parent before its child would trap."""
    for resource in resources:
        if resource is not None:
            resource.__exit__(None, None, None)


class Request(io.RawIOBase):
    """The head of a request, and its body as a file."""

    def __init__(self, incoming: types.IncomingRequest) -> None:
        self.incoming: types.IncomingRequest | None = incoming
        self.body: types.IncomingBody | None = None
        self.stream: InputStream | None = None
        method = incoming.method()
        if isinstance(method, types.Method_Other):
            self.method = method.value
        else:
            self.method = type(method).__name__.removeprefix("Method_").upper()
        self.path, _, self.query = (incoming.path_with_query() or "/").partition("?")
        is_secure = isinstance(incoming.scheme(), types.Scheme_Https)
        self.scheme = "https" if is_secure else "http"
        authority = incoming.authority() or "localhost"
        self.server = _split(authority, 443 if is_secure else 80)
        self.client: tuple[str, int] | None = None
        self.headers = [("host", authority.encode())]
        with incoming.headers() as fields:
            for name, value in fields.entries():
                if name == CLIENT_HEADER:
                    self.client = _split(value.decode("latin-1"), 0)
                elif name != "host":
                    self.headers.append((name, value))

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if self.incoming is None:
            raise ValueError("the request has ended")
        if self.stream is None:
            self.body = self.incoming.consume()
            self.stream = self.body.stream()
        data = b""
        try:
            while len(buffer) and not data:
                data = self.stream.blocking_read(min(len(buffer), READ_BYTES))
        except Err as error:
            if not isinstance(error.value, StreamError_Closed):
                # Another read would find the stream closed, as after a complete body.
                self.close()
                raise ConnectionResetError("the request's body is incomplete") from None
        buffer[: len(data)] = data
        return len(data)

    def close(self) -> None:
        if self.incoming is not None:
            drop(self.stream, self.body, self.incoming)
            self.incoming = None


class Response:
    """A response whose head is sent with the first part of its body."""

    def __init__(self, out: types.ResponseOutparam, method: str) -> None:
        self.out, self.method = out, method
        self.status = 500
        self.headers: list[tuple[str, bytes]] = []
        self.is_started = self.is_disconnected = False
        self.open: tuple[OutputStream, types.OutgoingBody] | None = None

    def set_head(self, status: int, headers: Iterable[tuple[str, bytes]]) -> None:
        self.status = status
        self.headers = [h for h in headers if h[0].lower() not in CONNECTION_HEADERS]

    def write(self, data: bytes) -> None:
        stream, _ = self._start()
        if self.method == "HEAD":
            return
        try:
            for start in range(0, len(data), WRITE_BYTES_MAX):
                part = bytes(data[start : start + WRITE_BYTES_MAX])
                stream.blocking_write_and_flush(part)
        except Err as error:
            if not isinstance(error.value, StreamError_Closed):
                raise OSError(error.value.value.to_debug_string()) from None
            self.is_disconnected = True
            raise BrokenPipeError("the client has disconnected") from None

    def finish(self) -> None:
        stream, body = self._start()
        self.open = None
        drop(stream)
        try:
            types.OutgoingBody.finish(body, None)
        except Err:
            if self.method != "HEAD" and self.status != 304:
                raise OSError("the body is shorter than its Content-Length") from None

    def close(self) -> None:
        """Makes the client see a failure, unless the response is complete."""
        if not self.is_started:
            self.set_head(500, [])
            self.finish()
        elif self.open:
            drop(*self.open)
            self.open = None

    def _start(self) -> tuple[OutputStream, types.OutgoingBody]:
        if not self.is_started:
            try:
                response = types.OutgoingResponse(types.Fields.from_list(self.headers))
                if self.status != 200:
                    response.set_status_code(self.status)
            except Err:
                names = [name for name, _ in self.headers]
                problem = f"invalid status {self.status}, or header among {names}"
                raise ValueError(problem) from None
            body = response.body()
            types.ResponseOutparam.set(self.out, Ok(response))
            self.is_started, self.open = True, (body.write(), body)
        if self.open is None:
            raise ValueError("the response has ended")
        return self.open


def _split(authority: str, default_port: int) -> tuple[str, int]:
    host, _, port = authority.rpartition(":")
    if host and port.isdecimal() and len(port) <= 5:
        return host.strip("[]"), int(port)
    return authority.strip("[]"), default_port
