"""Uses libraries and the adapter's parts. `url` is the upstream server's, with HTTPS."""

import asyncio
import contextlib
import hashlib
import importlib
import importlib.metadata
import inspect
import os
import socket
import ssl
import sys
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import httpx
import jwt
from flask import current_app, render_template, send_from_directory, url_for
from werkzeug.exceptions import NotFound

import database_checks
import lock_checks
import system_checks

IN_CLUSTER = sys.platform == "wasi"
KEY = "k" * 32


def check(url: str) -> dict[str, bool]:
    static = current_app.send_static_file("page.css")
    return {
        "httpx": httpx.get(url, timeout=60).json()["method"] == "GET",
        "httpx with asyncio": asyncio.run(get_twice(url)) == [200, 200],
        **asyncio.run(check_streams(url)),
        "urllib": urllib.request.urlopen(url).status == 200,
        "pyjwt": jwt.decode(jwt.encode({"a": 1}, KEY), KEY, ["HS256"]) == {"a": 1},
        "jinja": render_template("page.html", name="<") == "<p>&lt;</p>",
        "static file": b"teal" in b"".join(static.iter_encoded()),
        "url": url_for("static", filename="é", rule=1) == "/static/%C3%A9?rule=1",
        "relative path": "teal" in Path("static/page.css").read_text(),
        "private file": Path(__file__).with_name("README.md").exists() != IN_CLUSTER,
        "late import": importlib.import_module("colorsys").ONE_THIRD == 1 / 3,
        "source": "def encode" in inspect.getsource(jwt.PyJWT),
        "metadata": importlib.metadata.version("httpx") == httpx.__version__,
        "derived keys": derive_keys().startswith("dad9954981e84c44"),
        "translation": Path("translations/de/LC_MESSAGES/messages.mo").exists(),
        "included file": Path("data/a.json").exists(),
        "host name": socket.gethostname().startswith("py-app-") == IN_CLUSTER,
        **check_uploads(),
        **database_checks.check(),
        **lock_checks.check(),
        **system_checks.check(urlsplit(url).hostname, urlsplit(url).port),
        **(check_refusals(url) | check_psycopg() if IN_CLUSTER else {}),
    }


def raises(
    kind: type[Exception], text: str, call: Callable[..., Any], *args: Any
) -> bool:
    try:
        call(*args)
    except kind as error:
        return text in str(error)
    return False


async def get_twice(url: str) -> list[int]:
    async with httpx.AsyncClient(timeout=60) as client:
        answers = await asyncio.gather(client.get(url), client.get(url))
    return [answer.status_code for answer in answers]


async def check_streams(url: str) -> dict[str, bool]:
    host, port = urlsplit(url).hostname, urlsplit(url).port

    async def get(*, is_late: bool, name: str | None = host) -> bytes:
        if is_late:
            reader, writer = await asyncio.open_connection(host, port)
            await writer.start_tls(ssl.create_default_context(), server_hostname=name)
        else:
            reader, writer = await asyncio.open_connection(
                host, port, ssl=True, server_hostname=name
            )
        head = f"GET {urlsplit(url).path} HTTP/1.1\r\nHost: {host}\r\n\r\n"
        # The stream is busy after the first letter.
        writer.write(head[:1].encode())
        writer.writelines([head[1:].encode(), b""])
        status = await asyncio.wait_for(reader.readline(), 60)
        with contextlib.suppress(ssl.SSLError):
            assert writer.get_extra_info("peercert")
        writer.transport.abort()
        return status

    first, late, wrong = await asyncio.gather(
        get(is_late=False),
        get(is_late=True),
        get(is_late=False, name="other.test"),
        return_exceptions=True,
    )
    return {
        "TLS in asyncio": b" 200 " in first if isinstance(first, bytes) else False,
        "start_tls": late == first,
        "wrong name in asyncio": isinstance(wrong, ssl.SSLCertVerificationError),
    }


def derive_keys() -> str:
    """The native run shows that OpenSSL derives the same keys."""
    keys = [
        hashlib.pbkdf2_hmac(name, b"p" * length, b"salt", iterations, 70)
        for name in ("sha1", "sha256", "sha512")
        for length in (0, 64, 65, 129)
        for iterations in (1, 3)
    ]
    for n, r, p in ((2, 1, 1), (16, 3, 2), (1024, 8, 1)):
        keys.append(hashlib.scrypt(b"p", salt=b"s", n=n, r=r, p=p))
    return hashlib.sha256(b"".join(keys)).hexdigest()


def check_uploads() -> dict[str, bool]:
    os.makedirs("uploads", exist_ok=True)
    Path("uploads/a").write_text("saved")
    os.makedirs(current_app.instance_path, exist_ok=True)
    Path(current_app.instance_path, "a").write_text("saved")
    Path("static/new").write_text("saved")
    send = send_from_directory
    return {
        "instance": os.listdir(current_app.instance_path) == ["a"],
        "new and packed files": {"new", "page.css"} <= set(os.listdir("static")),
        "replaced file": not IN_CLUSTER
        or raises(OSError, "read-only", os.replace, "static/new", "static/page.css"),
        "upload": b"".join(send("uploads", "a").iter_encoded()) == b"saved",
        "outside the project": raises(NotFound, "", send, ".", "etc/hosts"),
    }


def check_psycopg() -> dict[str, bool]:
    """Covers what Django does not use. Natively, psycopg would need libpq."""
    import psycopg

    url, values = os.environ["DATABASE_URL"], (1, "é", b"\0", None)
    with psycopg.connect(url, autocommit=True) as connection:
        run, cursor = connection.execute, connection.cursor()
        run("CREATE TEMP TABLE t (a int); LISTEN c; NOTIFY c, 'hello'")
        with cursor.copy("COPY t FROM STDIN") as copy:
            copy.write("1\n2\n")
        with cursor.copy("COPY t TO STDOUT") as copy:
            copied = b"".join(copy)
        echo = run("SELECT %s, %s, %s, %s::int", values, prepare=True, binary=True)
        wrong = url.replace(":secret@", ":wrong@")
        return {
            "copy": copied == b"1\n2\n",
            "stream": list(cursor.stream("SELECT a FROM t")) == [(1,), (2,)],
            "prepared": echo.fetchall() == [values],
            "notification": next(connection.notifies()).payload == "hello",
            "error": raises(psycopg.DataError, "division", run, "SELECT 1 / 0"),
            "password": raises(
                psycopg.OperationalError, "password", psycopg.connect, wrong
            ),
            "native": raises(
                ImportError, "native", importlib.import_module, "markupsafe._speedups"
            ),
            "native member": raises(
                ImportError, "native", importlib.import_module, "extension_user"
            ),
        }


def check_refusals(url: str) -> dict[str, bool]:
    """Options that the node cannot honour must prevent the connection."""
    host, port = urlsplit(url).hostname, urlsplit(url).port or 443

    def connect(
        name: str | None = host, ca: str | None = None, **options: Any
    ) -> ssl.SSLSocket:
        context = ssl.create_default_context(cafile=ca)
        vars(context).update(options)
        plain = socket.create_connection((host, port))
        return context.wrap_socket(plain, server_hostname=name)

    def with_changed_variable() -> None:
        before, os.environ["SSL_CERT_FILE"] = os.environ["SSL_CERT_FILE"], __file__
        try:
            connect(ca=__file__)
        finally:
            os.environ["SSL_CERT_FILE"] = before

    attempts: dict[str, Callable[[], object]] = {
        "other CAs": lambda: connect(ca=__file__),
        "in the Pod": with_changed_variable,
        "1.2 and 1.3": lambda: connect(minimum_version=ssl.TLSVersion.TLSv1_3),
        "revocation": lambda: connect(verify_flags=ssl.VERIFY_CRL_CHECK_LEAF),
        "server_hostname": lambda: connect(None),
        "turned off": lambda: connect(
            "other.test", check_hostname=False, verify_mode=ssl.CERT_NONE
        ),
        "pinning": lambda: connect().getpeercert(),
        "client certificates": lambda: ssl.create_default_context().load_cert_chain(
            "a"
        ),
    }
    return {text: raises(ssl.SSLError, text, call) for text, call in attempts.items()}
