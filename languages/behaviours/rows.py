"""The behaviours: for each a name, a way to observe it, and the right observation."""

import gzip
import hashlib
import hmac
import ipaddress
import json
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException
from typing import Any
from urllib.parse import quote, urlsplit

from client import Answer, Client
from upstream import digest, pattern

BINARY = bytes(range(256)) * 4 + b"\r\n--\r\n"
LARGE = pattern(3_000_000)
EMPTY = digest(b"")
FORM = "application/x-www-form-urlencoded"
TEXT = 'it\'s "żółć" $1 %s ? \\ 🚀'
DOCUMENT = {"text": TEXT, "numbers": [0, -1.5, 2**53 - 1], "none": None}
COOKIES = ["a=1; Expires=Wed, 21 Oct 2099 07:28:00 GMT", "b=2; HttpOnly"]
TWICE = ("X-Twice", "a"), ("X-Twice", "b")
FORGED = [(name, "192.0.2.1:1") for name in ("X-Forwarded-For", "X-Real-IP", "Spin-Client-Addr", "Dhow-Client-Addr")]


def values(*lines: str) -> list[str]:
    return [value.strip() for line in lines for value in line.split(",")]


def whole(answer: Answer) -> tuple[int, bytes]:
    return answer.status, answer.body


def header(answer: Answer, name: str) -> tuple[int, list[str]]:
    return answer.status, answer.headers.get_all(name, [])


def seen(answer: Answer, *keys: str) -> list[Any]:
    """Returns parts of the request that the upstream server received."""
    return [json.loads(answer["text"]).get(key) for key in keys]


def upload(client: Client, *files: tuple[str, bytes]) -> Answer:
    start = b"--boundary\r\nContent-Disposition: form-data; name="
    body = start + f'"note"\r\n\r\n{TEXT}\r\n'.encode()
    for name, content in files:
        body += start + f'"f"; filename="{name}"\r\nContent-Type: image/png\r\n\r\n'.encode() + content + b"\r\n"
    return client.post("form", body + b"--boundary--\r\n", "multipart/form-data; boundary=boundary")


def uploaded(name: str, content: bytes) -> dict[str, str]:
    return {"field": "f", "name": name, "type": "image/png", "sha256": digest(content)}


def is_true_address(address: str) -> bool:
    return not ipaddress.ip_address(address).is_unspecified and address != "192.0.2.1"


def stream(client: Client) -> bytes:
    """The second event cannot be sent until the first has arrived."""
    with client.holding(), client.open("GET", f"/t/stream?url={quote(client.upstream_url('/wait'))}") as response:
        first = response.read(9)
        was_buffered = client.upstream.gave_up
        client.upstream.release.set()
        client.last = Answer(response.status, response.headers, first + response.read())
    return b"buffered" if was_buffered else client.last.body


def is_broken(client: Client) -> bool:
    try:
        return client.get("broken").status >= 500
    except (HTTPException, ConnectionError):
        return True


def leave(client: Client) -> int:
    with client.open("GET", f"/t/respond?size={len(LARGE)}") as response:
        response.read(1)
    return client.get("request").status


def times_out(client: Client, path: str, scheme: str = "http") -> Any:
    with client.holding():
        return client.fetch(path, scheme=scheme, timeout_ms=300)["timeout"] and not client.upstream.gave_up


def with_certificate(client: Client, certificate: str) -> int:
    client.upstream.certificate = certificate
    try:
        return client.fetch("/", scheme="https").status
    finally:
        client.upstream.certificate = "valid"


def redirected(client: Client, code: int) -> list[Any]:
    return seen(client.fetch(f"/redirect?code={code}&to=/end", BINARY, method="POST"), "method", "target", "sha256")


def distinct(client: Client, key: str) -> int:
    """Concurrent requests, between slow ones, reach several instances that started from one snapshot."""

    def draw(_: int) -> Any:
        value = client.get("random")[key]
        client.get("sleep", ms=20)
        return value

    with ThreadPoolExecutor(3) as pool:
        return len(set(pool.map(draw, range(12))))


def own_answers(client: Client) -> bool:
    """Sends more requests than an instance serves."""
    bodies = [str(number).encode() * number for number in range(150)]
    with ThreadPoolExecutor(3) as pool:
        return all(pool.map(lambda body: client.post("request", body)["sha256"] == digest(body), bodies))


def session(client: Client) -> str:
    return str(client.post("login", b"user=ada&password=secret", FORM).headers["Set-Cookie"]).split(";")[0]


def failed_libraries(client: Client) -> list[str]:
    results = json.loads(client.get("libraries", url=client.upstream_url("/", "https")).body)
    return [name for name, works in results.items() if works is not True] if results else ["none was tried"]


ROWS: list[tuple[str, Callable[[Client], object], object]] = [
    # Requests
    (
        "methods",
        lambda c: [c.send(m, "/t/request", b"")["method"] for m in ("PUT", "PATCH", "DELETE")],
        ["PUT", "PATCH", "DELETE"],
    ),
    ("extension method", lambda c: c.send("PROPFIND", "/t/request")["method"], "PROPFIND"),
    ("encoded path", lambda c: c.get("request/a%20b/%C3%A9+")["path"], "/t/request/a b/é+"),
    (
        "query",
        lambda c: c.get("request", a=["1", "2"], b=TEXT, c="")["query"],
        {"a": ["1", "2"], "b": [TEXT], "c": [""]},
    ),
    ("host", lambda c: c.get("request")["host"], "app.test:81"),
    ("repeated request header", lambda c: values(c.get("request", *TWICE)["headers"]["x-twice"]), ["a", "b"]),
    ("long request header", lambda c: len(c.get("request", ("X-Long", "x" * 7000))["headers"]["x-long"]), 7000),
    ("request cookies", lambda c: c.get("request", ("Cookie", "a=1; b=x=y"))["cookies"], {"a": "1", "b": "x=y"}),
    ("client address", lambda c: is_true_address(c.get("request")["client"]), True),
    ("forged client address", lambda c: is_true_address(c.get("request", *FORGED)["client"]), True),
    ("empty body", lambda c: c.post("request", b"").pick("length", "sha256"), [0, EMPTY]),
    ("binary body", lambda c: c.post("request", BINARY)["sha256"], digest(BINARY)),
    ("large body", lambda c: c.post("request", LARGE)["sha256"], digest(LARGE)),
    ("chunked body", lambda c: c.post("request", [BINARY] * 70)["sha256"], digest(BINARY * 70)),
    ("form", lambda c: c.post("form", b"a=1&a=%C3%A9+x&b=", FORM)["fields"], {"a": ["1", "é x"], "b": [""]}),
    (
        "upload",
        lambda c: upload(c, ("a.png", BINARY)).pick("fields", "files"),
        [{"note": [TEXT]}, [uploaded("a.png", BINARY)]],
    ),
    (
        "several uploads",
        lambda c: upload(c, ("é 1", b"hello"), ("b", b""))["files"],
        [uploaded("é 1", b"hello"), uploaded("b", b"")],
    ),
    ("large upload", lambda c: upload(c, ("a", LARGE))["files"], [uploaded("a", LARGE)]),
    ("json", lambda c: json.loads(c.post("json", json.dumps(DOCUMENT).encode(), "application/json").body), DOCUMENT),
    ("invalid json", lambda c: c.post("json", b"{", "application/json").status, 400),
    # Responses
    ("status", lambda c: whole(c.get("respond", status=418, size=300)), (418, pattern(300))),
    ("no content", lambda c: [whole(c.get("respond", status=s)) for s in (204, 304)], [(204, b""), (304, b"")]),
    ("head", lambda c: header(c.send("HEAD", "/t/respond?size=9&header=X-A:b"), "X-A"), (200, ["b"])),
    ("large response", lambda c: digest(c.get("respond", size=len(LARGE)).body), digest(LARGE)),
    (
        "repeated response header",
        lambda c: values(*header(c.get("respond", header=["X-A:a", "X-A:b"]), "X-A")[1]),
        ["a", "b"],
    ),
    ("connection header", lambda c: whole(c.get("respond", size=3, header="Connection:keep-alive")), (200, pattern(3))),
    (
        "response cookies",
        lambda c: header(c.get("respond", header=[f"Set-Cookie:{v}" for v in COOKIES]), "Set-Cookie"),
        (200, COOKIES),
    ),
    ("redirect", lambda c: header(c.get("redirect"), "Location"), (303, ["/t/request"])),
    (
        "compressed response",
        lambda c: gzip.decompress(c.get("gzip", ("Accept-Encoding", "gzip")).body),
        b"hello " * 1000,
    ),
    ("streamed response", stream, b"data: 1\n\ndata: 2\n\n"),
    ("not found", lambda c: c.get("missing").status, 404),
    ("exception", lambda c: (c.get("error").status, c.get("request").status), (500, 200)),
    ("exception in a stream", is_broken, True),
    ("client leaves", leave, 200),
    # Outgoing requests
    ("fetch target", lambda c: seen(c.fetch("/a%20b?c=%26"), "method", "target"), ["GET", "/a%20b?c=%26"]),
    (
        "fetch sends a header",
        lambda c: seen(c.fetch("/", header="Authorization:Bearer x"), "authorization"),
        ["Bearer x"],
    ),
    ("fetch user agent", lambda c: all(seen(c.fetch("/"), "user-agent")), True),
    (
        "fetch sends a body",
        lambda c: seen(c.fetch("/", BINARY, method="PUT"), "sha256", "content-length"),
        [digest(BINARY), str(len(BINARY))],
    ),
    ("fetch large response", lambda c: c.fetch(f"/bytes?size={len(LARGE)}")["sha256"], digest(LARGE)),
    ("fetch error status", lambda c: c.fetch("/status?code=503").pick("status", "text"), [503, "body"]),
    ("fetch repeated header", lambda c: values(c.fetch("/headers")["headers"]["x-twice"]), ["a", "b"]),
    ("fetch cookies", lambda c: c.fetch("/headers")["cookies"], ["a=1", "b=2"]),
    ("fetch decompresses", lambda c: c.fetch("/gzip")["text"], "plain"),
    ("fetch final url", lambda c: urlsplit(c.fetch("/redirect?code=302&to=/end")["url"]).path, "/end"),
    ("fetch 303", lambda c: redirected(c, 303), ["GET", "/end", EMPTY]),
    ("fetch 307", lambda c: redirected(c, 307), ["POST", "/end", digest(BINARY)]),
    ("fetch manual redirect", lambda c: c.fetch("/redirect?code=302&to=/end", redirect="manual")["status"], 302),
    ("fetch redirect loop", lambda c: c.fetch("/loop").status, 502),
    ("fetch cookie jar", lambda c: seen(c.fetch("/redirect?code=302&to=/end", jar=1), "cookie"), ["hop=1"]),
    ("fetch timeout", lambda c: times_out(c, "/wait"), True),
    ("fetch timeout in the body", lambda c: times_out(c, "/stall"), True),
    ("fetch closed connection", lambda c: c.fetch("/drop")["timeout"], False),
    ("fetch truncated body", lambda c: c.fetch("/cut").status, 502),
    ("https sends", lambda c: seen(c.fetch("/", LARGE, "https", method="POST"), "sha256"), [digest(LARGE)]),
    ("https receives", lambda c: c.fetch(f"/bytes?size={len(LARGE)}", scheme="https")["sha256"], digest(LARGE)),
    ("https unknown issuer", lambda c: with_certificate(c, "self-signed"), 502),
    ("https wrong name", lambda c: with_certificate(c, "other name"), 502),
    # After a timeout, Node.js opens a spare connection, which would hide a change of the certificate.
    ("https timeout", lambda c: times_out(c, "/wait", "https"), True),
    # The environment
    ("clock", lambda c: time.time() - 2 < c.get("time", zone="UTC", at=0)["now"] < time.time() + 2, True),
    (
        "time zone",
        lambda c: [c.get("time", zone="Europe/Berlin", at=at)["local"] for at in (1704110400, 1719835200)],
        ["13:00", "14:00"],
    ),
    ("sleep", lambda c: c.get("sleep", ms=50)["elapsed_ms"] >= 45, True),
    ("settings", lambda c: c.get("settings").pick("value", "missing"), ["a b=ü", None]),
    ("settings at startup", lambda c: c.get("settings/startup")["value"], "production"),
    ("unicode", lambda c: c.get("text", value="żó я1!").pick("upper", "letters"), ["ŻÓ Я1!", 3]),
    (
        "key derivation",
        lambda c: c.get("crypto", password="p", salt="s").pick("hmac", "pbkdf2"),
        [hmac.digest(b"p", b"s", "sha256").hex(), hashlib.pbkdf2_hmac("sha256", b"p", b"s", 1000).hex()],
    ),
    # An application's parts
    ("login", lambda c: (c.get("me", ("Cookie", session(c)))["user"], c.get("me").status), ("ada", 401)),
    ("wrong password", lambda c: c.post("login", b"user=ada&password=guess", FORM).status, 401),
    ("altered session", lambda c: c.get("me", ("Cookie", session(c).replace("=", "=x", 1))).status, 401),
    ("postgres", lambda c: c.post("postgres", TEXT.encode()).pick("text", "rolled_back", "tls"), [TEXT, True, True]),
    ("sqlite", lambda c: c.post("sqlite", TEXT.encode()).pick("text", "rolled_back"), [TEXT, True]),
    ("libraries", failed_libraries, []),
    # Concurrent requests come last: they leave idle instances, which hold memory that a large body may need.
    ("many requests", own_answers, True),
    ("random numbers", lambda c: distinct(c, "plain"), 12),
    ("secure random numbers", lambda c: distinct(c, "secure"), 12),
    ("uuid", lambda c: distinct(c, "uuid"), 12),
]
