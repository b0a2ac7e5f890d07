"""Sends the table's requests to one application."""

import contextlib
import json
import threading
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPMessage, HTTPResponse
from typing import Any
from urllib.parse import urlencode, urlsplit

from upstream import Upstream

TIMEOUT_SECONDS = 90

Headers = Iterable[tuple[str, str]]
# A list is sent in chunks.
Body = bytes | list[bytes] | None


@dataclass
class Answer:
    status: int
    headers: HTTPMessage
    body: bytes

    def __getitem__(self, key: str) -> Any:
        return json.loads(self.body)[key]

    def pick(self, *keys: str) -> list[Any]:
        return [self[key] for key in keys]


@dataclass
class Client:
    url: str
    upstream: Upstream
    # The name by which this application reaches the upstream server.
    upstream_host: str
    last: Answer | None = None

    @contextlib.contextmanager
    def open(self, method: str, target: str, body: Body = None, headers: Headers = ()) -> Iterator[HTTPResponse]:
        with contextlib.closing(HTTPConnection(urlsplit(self.url).netloc, timeout=TIMEOUT_SECONDS)) as connection:
            connection.putrequest(method, target, skip_host=True, skip_accept_encoding=True)
            for name, value in [("Host", "app.test:81"), *headers]:
                connection.putheader(name, value)
            if isinstance(body, list):
                connection.putheader("Transfer-Encoding", "chunked")
            elif body is not None:
                connection.putheader("Content-Length", str(len(body)))
            connection.endheaders(body, encode_chunked=isinstance(body, list))
            yield connection.getresponse()

    def send(self, method: str, target: str, body: Body = None, headers: Headers = ()) -> Answer:
        with self.open(method, target, body, headers) as response:
            answer = self.last = Answer(response.status, response.headers, response.read())
        return answer

    def get(self, route: str, *headers: tuple[str, str], **query: object) -> Answer:
        return self.send("GET", f"/t/{route}?{urlencode(query, True)}".rstrip("?"), None, headers)

    def post(self, route: str, body: Body, content_type: str = "application/octet-stream") -> Answer:
        return self.send("POST", f"/t/{route}", body, [("Content-Type", content_type)])

    def upstream_url(self, path: str, scheme: str = "http") -> str:
        return f"{scheme}://{self.upstream_host}:{self.upstream.server_port}{path}"

    def fetch(self, path: str, body: bytes = b"", scheme: str = "http", **options: object) -> Answer:
        """Makes the application call the upstream server."""
        return self.post(f"fetch?{urlencode({'url': self.upstream_url(path, scheme), **options}, True)}", body)

    @contextlib.contextmanager
    def holding(self) -> Iterator[None]:
        """Holds the upstream server's answers to `/wait` and `/stall`."""
        self.upstream.release, self.upstream.gave_up = threading.Event(), False
        try:
            yield
        finally:
            self.upstream.release.set()
