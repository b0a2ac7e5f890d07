"""Mixed requests to reused instances. Each has its own token, and its answer must be exact."""

import contextlib
import random
import socketserver
from http.client import HTTPConnection, HTTPException

KINDS = {"path": 40, "body": 25, "chunks": 10, "relay": 10, "exception": 5, "unread": 4, "cut": 3, "leave": 3}


class Upstream(socketserver.StreamRequestHandler):
    """Answers with the request's path."""

    def handle(self) -> None:
        path = self.rfile.readline().split()[1]
        while self.rfile.readline().strip():
            pass
        self.wfile.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s" % (len(path), path))


def send(port: int, upstream_port: int, numbers: range) -> list[str]:
    """Returns a line for each failed or wrong answer."""
    failures = []
    with contextlib.closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        for number in numbers:
            chance = random.Random(number)
            (kind,) = chance.choices(list(KINDS), list(KINDS.values()))
            try:
                exchange(connection, upstream_port, kind, f"token{number}.", chance.choice([1, 10, 100, 5000]))
            except (OSError, HTTPException, ValueError) as error:
                failures.append(f"request {number} ({kind}): {error!r}")
                connection.close()
    return failures


def exchange(connection: HTTPConnection, upstream_port: int, kind: str, token: str, repeats: int) -> None:
    body = token.encode() * repeats
    status, expected = 200, body
    match kind:
        case "path":
            connection.request("GET", f"/hello/{token}")
            expected = f"Hello, {token}!\n".encode()
        case "body" | "chunks":
            connection.request("POST", "/echo", body if kind == "body" else iter([body[:3], body[3:]]))
        case "relay":
            connection.request("GET", f"/relay?url=http://host.dhow.internal:{upstream_port}/{token}")
            expected = f"/{token}".encode()
        case "exception":
            connection.request("GET", "/fail")
            status = 500
        case "unread":
            connection.request("POST", "/missing", token, {"Connection": "close"})
            status = 404
        case _:
            connection.request("POST", "/echo", body, {"Content-Length": str(len(body) + (kind == "cut"))})
            connection.close()
            return
    response = connection.getresponse()
    found = response.read()
    if response.status != status or (found != expected if status == 200 else b"token" in found):
        raise ValueError(f"{response.status} {found[:80]!r}")
