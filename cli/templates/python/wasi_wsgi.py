"""Runs a WSGI application (PEP 3333) for one wasi:http request."""

import codecs
import contextlib
import io
import sys
from collections.abc import Callable, Iterable
from typing import Any
from urllib.parse import unquote
from wsgiref.util import is_hop_by_hop

from componentize_py_types import Err, Ok
from wit_world.imports import types
from wit_world.imports.streams import OutputStream, StreamError_Closed

# The largest write that `blocking-write-and-flush` accepts.
WRITE_BYTES_MAX = 4096
READ_BYTES = 65536

Headers = list[tuple[str, str]]

# A component contains only the modules that are imported during the build.
# Werkzeug and Jinja load these codecs on first use.
for codec in ("ascii", "idna", "latin-1", "unicode-escape", "utf-8-sig"):
    codecs.lookup(codec)


def serve(
    app: Callable[[dict[str, Any], Any], Iterable[bytes]],
    request: types.IncomingRequest,
    out: types.ResponseOutparam,
) -> None:
    """Buffers the request body, calls the application, and streams its response."""
    response = _Response(out)
    chunks = app(_environ(request), response.start)
    try:
        for chunk in chunks:
            if chunk:
                response.write(chunk)
        response.finish()
    except Err as error:
        # The stream is closed if the client has disconnected.
        if not isinstance(error.value, StreamError_Closed):
            raise
    finally:
        if hasattr(chunks, "close"):
            chunks.close()


def _environ(request: types.IncomingRequest) -> dict[str, Any]:
    path, _, query = (request.path_with_query() or "/").partition("?")
    secure = isinstance(request.scheme(), types.Scheme_Https)
    authority = request.authority() or "localhost"
    host, _, port = authority.rpartition(":")
    if not port.isdigit():
        host, port = authority, "443" if secure else "80"
    environ: dict[str, Any] = {}
    for name, raw in request.headers().entries():
        # Otherwise `X_User` could pose as `X-User`.
        if "_" in name:
            continue
        key, value = name.upper().replace("-", "_"), raw.decode("latin-1")
        if key not in ("CONTENT_TYPE", "CONTENT_LENGTH"):
            key = f"HTTP_{key}"
        separator = "; " if key == "HTTP_COOKIE" else ","
        environ[key] = environ[key] + separator + value if key in environ else value
    body = _read(request.consume())
    return environ | {
        "REQUEST_METHOD": _method(request.method()),
        "SCRIPT_NAME": "",
        "PATH_INFO": unquote(path, "latin-1"),
        "QUERY_STRING": query,
        "CONTENT_LENGTH": str(len(body)),
        "HTTP_HOST": authority,
        "SERVER_NAME": host,
        "SERVER_PORT": port,
        "SERVER_PROTOCOL": "HTTP/1.1",
        "wsgi.version": (1, 0),
        "wsgi.url_scheme": "https" if secure else "http",
        "wsgi.input": io.BytesIO(body),
        "wsgi.errors": sys.stderr,
        "wsgi.multithread": False,
        "wsgi.multiprocess": True,
        "wsgi.run_once": False,
    }


def _method(method: types.Method) -> str:
    if isinstance(method, types.Method_Other):
        return method.value
    return type(method).__name__.removeprefix("Method_").upper()


def _read(body: types.IncomingBody) -> bytes:
    chunks = []
    with body, body.stream() as stream:
        try:
            while True:
                chunks.append(stream.blocking_read(READ_BYTES))
        except Err as error:
            if not isinstance(error.value, StreamError_Closed):
                raise
    return b"".join(chunks)


class _Response:
    """A response whose head is sent with the first part of its body."""

    def __init__(self, out: types.ResponseOutparam) -> None:
        self.out = out
        self.status = 500
        self.headers: Headers = []
        self.sent: tuple[types.OutgoingBody, OutputStream] | None = None

    def start(
        self, status: str, headers: Headers, exc_info: Any = None
    ) -> Callable[[bytes], None]:
        if exc_info and self.sent:
            raise exc_info[1]
        self.status, self.headers = int(status[:3]), headers
        return self.write

    def write(self, chunk: bytes) -> None:
        _, stream = self._send_head()
        for start in range(0, len(chunk), WRITE_BYTES_MAX):
            stream.blocking_write_and_flush(chunk[start : start + WRITE_BYTES_MAX])

    def finish(self) -> None:
        body, stream = self._send_head()
        stream.__exit__(None, None, None)
        # This fails for HEAD, whose body is shorter than its Content-Length.
        with contextlib.suppress(Err):
            types.OutgoingBody.finish(body, None)

    def _send_head(self) -> tuple[types.OutgoingBody, OutputStream]:
        if self.sent is None:
            fields = [
                (name, value.encode("latin-1"))
                for name, value in self.headers
                if not is_hop_by_hop(name)
            ]
            response = types.OutgoingResponse(types.Fields.from_list(fields))
            response.set_status_code(self.status)
            body = response.body()
            types.ResponseOutparam.set(self.out, Ok(response))
            self.sent = body, body.write()
        return self.sent
