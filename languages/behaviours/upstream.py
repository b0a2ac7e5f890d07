"""The server that the applications call. One port serves both HTTP and HTTPS."""

import contextlib
import gzip
import hashlib
import json
import socket
import ssl
import subprocess
import tempfile
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl, urlsplit

NAMES = "DNS:host.dhow.internal,IP:127.0.0.1"
TLS_HANDSHAKE = b"\x16"
# How long `/wait` holds a request if nobody releases it.
WAIT_SECONDS = 20


def pattern(size: int) -> bytes:
    return (bytes(range(251)) * (size // 251 + 1))[:size]


def digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


class Upstream(ThreadingHTTPServer):
    def __init__(self, port: int, ca: str, ca_key: str) -> None:
        super().__init__(("127.0.0.1", port), Handler)
        signed = ["-CA", ca, "-CAkey", ca_key]
        self.certificates = {
            "valid": _certificate(NAMES, signed),
            "self-signed": _certificate(NAMES, []),
            "other name": _certificate("DNS:other.test", signed),
        }
        self.certificate = "valid"
        self.release = threading.Event()
        self.gave_up = False
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, request: Any, client_address: Any) -> None:
        # Some rows make the client leave or refuse the certificate.
        with contextlib.suppress(OSError):
            if request.recv(1, socket.MSG_PEEK) != TLS_HANDSHAKE:
                Handler(request, client_address, self)
                return
            context = self.certificates[self.certificate]
            with context.wrap_socket(request, server_side=True) as secure:
                Handler(secure, client_address, self)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Upstream

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        query, body = dict(parse_qsl(url.query)), self._body()
        match url.path:
            case "/bytes":
                self._send(200, pattern(int(query["size"])))
            case "/status":
                self._send(int(query["code"]), b"body")
            case "/redirect":
                headers = ("Location", query["to"]), ("Set-Cookie", "hop=1; Path=/")
                self._send(int(query["code"]), b"", *headers)
            case "/loop":
                self._send(302, b"", ("Location", "/loop"))
            case "/headers":
                cookies = ("Set-Cookie", "a=1"), ("Set-Cookie", "b=2")
                self._send(200, b"", ("X-Twice", "a"), ("X-Twice", "b"), *cookies)
            case "/gzip":
                self._send(200, gzip.compress(b"plain"), ("Content-Encoding", "gzip"))
            case "/cut":
                self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf")
            case "/drop":
                pass
            case "/wait":
                self._wait()
                self._send(200, b"late")
            case "/stall":
                self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nla")
                self._wait()
                self.wfile.write(b"te")
            case _:
                seen = {name.lower(): value for name, value in self.headers.items()}
                seen |= {"method": self.command, "target": self.path}
                self._send(200, json.dumps(seen | {"sha256": digest(body)}).encode())
        self.close_connection = True

    do_POST = do_PUT = do_GET

    def log_message(self, format: str, *args: Any) -> None:
        pass

    def _wait(self) -> None:
        self.server.gave_up = not self.server.release.wait(WAIT_SECONDS)

    def _body(self) -> bytes:
        if "Transfer-Encoding" not in self.headers:
            return self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = b""
        while size := int(self.rfile.readline(), 16):
            body += self.rfile.read(size + 2)[:-2]
        self.rfile.readline()
        return body

    def _send(self, status: int, body: bytes, *headers: tuple[str, str]) -> None:
        self.send_response(status)
        framing = ("Content-Length", str(len(body))), ("Connection", "close")
        for name, value in (*headers, *framing):
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


def _certificate(names: str, signer: list[str]) -> ssl.SSLContext:
    command = (
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=upstream "
        f"-addext basicConstraints=CA:FALSE -addext subjectAltName={names}"
    ).split()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with tempfile.TemporaryDirectory() as directory:
        certificate, key = f"{directory}/crt", f"{directory}/key"
        command += [*signer, "-out", certificate, "-keyout", key]
        subprocess.run(command, check=True, capture_output=True)
        context.load_cert_chain(certificate, key)
    return context
