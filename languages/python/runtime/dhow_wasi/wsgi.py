# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Runs a WSGI application (PEP 3333)."""

import io
import sys
from collections.abc import Callable, Iterable
from typing import Any
from urllib.parse import unquote

from .http import Request, Response


def serve(
    app: Callable[[dict[str, Any], Any], Iterable[bytes]],
    request: Request,
    response: Response,
) -> None:
    def start_response(
        status: str, headers: list[tuple[str, str]], exc_info: Any = None
    ) -> Callable[[bytes], None]:
        if exc_info and response.is_started:
            raise exc_info[1]
        fields = [(name, value.encode("latin-1")) for name, value in headers]
        response.set_head(int(status[:3]), fields)
        return response.write

    chunks = app(_environ(request), start_response)
    try:
        for chunk in chunks:
            if chunk:
                response.write(chunk)
        response.finish()
    finally:
        if hasattr(chunks, "close"):
            chunks.close()


def _environ(request: Request) -> dict[str, Any]:
    environ: dict[str, Any] = {
        "REQUEST_METHOD": request.method,
        "SCRIPT_NAME": "",
        "PATH_INFO": unquote(request.path.encode(), "latin-1"),
        "QUERY_STRING": request.query.encode().decode("latin-1"),
        "SERVER_NAME": request.server[0],
        "SERVER_PORT": str(request.server[1]),
        "SERVER_PROTOCOL": "HTTP/1.1",
        "wsgi.version": (1, 0),
        "wsgi.url_scheme": request.scheme,
        "wsgi.input": io.BufferedReader(request, 8192),
        "wsgi.input_terminated": True,
        "wsgi.errors": sys.stderr,
        "wsgi.multithread": False,
        "wsgi.multiprocess": True,
        "wsgi.run_once": False,
    }
    if request.client:
        environ["REMOTE_ADDR"], environ["REMOTE_PORT"] = map(str, request.client)
    for name, raw in request.headers:
        # Otherwise `X_User` could pose as `X-User`.
        if "_" in name:
            continue
        key, value = name.upper().replace("-", "_"), raw.decode("latin-1")
        if key not in ("CONTENT_TYPE", "CONTENT_LENGTH"):
            key = f"HTTP_{key}"
        separator = "; " if key == "HTTP_COOKIE" else ","
        environ[key] = environ[key] + separator + value if key in environ else value
    return environ
