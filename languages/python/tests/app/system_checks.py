"""Checks local time and Linux's modules. The native run shows that the values are right."""

import asyncio
import getpass
import importlib
import os
import pwd
import shutil
import socket
import sqlite3
import struct
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import closing, suppress
from datetime import UTC, date, datetime
from pathlib import Path
from unittest import mock

# 02:30 on the day that summer time ends in Auckland, for the second time.
SECOND_PASS = 1712413800
MODULES = ("bz2", "ctypes.util", "fcntl", "grp", "lzma", "mmap", "pty", "resource")
# A library may keep a method from before the zone is known.
from_timestamp = datetime.fromtimestamp


def check(host: str | None, port: int | None) -> dict[str, bool]:
    checks = check_modules() | check_links() | check_transfers() | check_addresses()
    checks |= check_options(host, port) | check_process() | check_policy()
    for zone in ("Pacific/Auckland", "NZST-12NZDT,M9.5.0,M4.1.0/3"):
        with mock.patch.dict(os.environ, TZ=zone):
            time.tzset()
            checks |= {f"{name} in {zone}": it for name, it in check_time().items()}
        time.tzset()
    return checks


def check_time() -> dict[str, bool]:
    local = from_timestamp(SECOND_PASS)
    fields = time.localtime(SECOND_PASS - 3600)
    text = time.strftime("%l:%M%P %Z %z %s %-d %^b %Q", fields)
    sql = "SELECT datetime(?, 'unixepoch', 'localtime'), time('2024-01-01', 'utc')"
    with closing(sqlite3.connect(":memory:")) as connection:
        in_sqlite = connection.execute(sql, [SECOND_PASS]).fetchone()
    ahead = datetime.now().replace(tzinfo=UTC) - datetime.now(UTC)
    return {
        "now": round(ahead.total_seconds() / 3600) in (12, 13),
        "date": str(date.fromtimestamp(SECOND_PASS)) == "2024-04-07",
        "timestamp": local.timestamp() == SECOND_PASS,
        "astimezone": str(local.astimezone()) == "2024-04-07 02:30:00+12:00",
        "mktime": time.mktime(fields) == SECOND_PASS - 3600,
        "ctime": time.ctime(SECOND_PASS) == "Sun Apr  7 02:30:00 2024",
        "strftime": text == " 2:30am NZDT +1300 1712410200 7 APR %Q",
        "constants": (time.timezone, time.tzname) == (-43200, ("NZST", "NZDT")),
        "SQLite": in_sqlite == ("2024-04-07 02:30:00", "11:00:00"),
    }


def check_links() -> dict[str, bool]:
    with tempfile.TemporaryDirectory() as folder:
        os.makedirs(f"{folder}/a/target")
        os.symlink("target", f"{folder}/a/link")
        copy = shutil.copytree(f"{folder}/a", f"{folder}/b", symlinks=True)
        return {
            "link": os.path.samefile(f"{copy}/link", f"{copy}/target"),
            "listed link": len({it.stat().st_ino for it in os.scandir(copy)}) == 1,
        }


def check_transfers() -> dict[str, bool]:
    data = os.urandom(200_000)
    with tempfile.TemporaryFile(buffering=0) as file:
        counts = [os.write(file.fileno(), data), file.write(data)]
        file.seek(0)
        parts = [os.read(file.fileno(), len(data)), file.read(2 * len(data))]
    return {
        "whole writes": counts == [len(data)] * 2,
        "whole reads": parts == [data] * 2,
    }


def check_addresses() -> dict[str, bool]:
    found = socket.getaddrinfo(
        None, 1, socket.AF_INET, socket.SOCK_DGRAM, flags=socket.AI_PASSIVE
    )
    return {
        "address of a server": found[0][4] == ("0.0.0.0", 1),
        "UDP": found[0][1:3] == (socket.SOCK_DGRAM, socket.IPPROTO_UDP),
        "short address": (
            socket.getaddrinfo("127.1", 1, flags=socket.AI_NUMERICHOST)[0][4][0]
            == "127.0.0.1"
        ),
        "numeric host": fails(
            lambda: socket.getaddrinfo("localhost", 1, flags=socket.AI_NUMERICHOST)
        ),
    }


def check_options(host: str | None, port: int | None) -> dict[str, bool]:
    before = socket.SOL_SOCKET, socket.SO_KEEPALIVE
    after = socket.IPPROTO_TCP, socket.TCP_KEEPIDLE
    with socket.socket() as client:
        client.setsockopt(*before, 1)
        client.connect((host, port))
        client.setsockopt(*after, 77)
        found = client.getsockopt(*before), client.getsockopt(*after)
        is_misuse_refused = fails(client.listen) and fails(lambda: client.shutdown(77))
        # The server waits for a handshake, and so sends nothing.
        client.setsockopt(
            socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", 0, 9000)
        )
        has_expired = fails(lambda: client.recv(1), BlockingIOError)
    return {
        "socket options": found == (1, 77),
        "misused socket": is_misuse_refused,
        "SO_RCVTIMEO": has_expired,
    }


def check_process() -> dict[str, bool]:
    with tempfile.NamedTemporaryFile() as file:
        found = [os.stat(file.name), os.lstat(file.name), os.fstat(file.fileno())]
        is_owner = {it.st_uid for it in found} == {os.getuid()}
        os.chown(file.name, os.getuid(), os.getgid())
    start = time.monotonic() - time.process_time()
    time.sleep(0.05)
    return {
        "owner": is_owner,
        "real attributes": {"chown", "geteuid", "getppid"}
        <= {*dir(os)} & {*os.__all__},
        "mode of a missing file": fails(lambda: os.chmod(file.name, 0o600)),
        "sleep is no processor time": (
            sys.platform != "wasi"
            or time.monotonic() - time.process_time() - start > 0.01
        ),
    }


def check_policy() -> dict[str, bool]:
    policy = asyncio.get_event_loop_policy()
    with mock.patch.object(policy, "new_event_loop") as create:
        return {"loop policy": asyncio.new_event_loop() is create.return_value}


def check_modules() -> dict[str, bool]:
    if sys.platform == "wasi":
        return {"fallback": has_fallback()} | check_fallbacks() | check_stand_ins()
    return {}


def has_fallback() -> bool:
    sys.modules.pop("mmap", None)
    try:
        import mmap  # noqa: F401
    except ImportError:
        return True
    return False


def check_fallbacks() -> dict[str, bool]:
    """Release 0.6 lacked these names, so programs may rely on their fallbacks."""
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "loads.py").write_text("import ctypes; ctypes.CDLL(None)")
        Path(folder, "reads.py").write_text("import ctypes; ctypes.pythonapi")
        Path(folder, "outer.py").write_text("import loads")
        with mock.patch.object(sys, "path", [folder, *sys.path]):
            missing = [*map(is_missing, ("lzma", "loads", "reads", "outer"))]
            is_refused = fails(lambda: importlib.import_module("outer"))
    load = None
    with suppress(AttributeError):
        load = os.getloadavg
    try:
        fork = os.fork
    except:  # noqa: E722
        fork = None
    return {
        "bare except": fork is not None,
        "optional modules": all(missing),
        "required module": is_refused,
        "optional functions": not (load or hasattr(os, "statvfs")),
    }


def is_missing(name: str) -> bool:
    try:
        importlib.import_module(name)
    except ImportError:
        return True
    return False


def check_stand_ins() -> dict[str, bool]:
    import bz2
    import ctypes
    import multiprocessing

    class Point(ctypes.Structure):
        _fields_ = (("at", ctypes.c_int * 2), ("next", ctypes.POINTER(ctypes.c_int)))

    calls: list[Callable[[], object]] = [
        Point,
        lambda: bz2.compress(b""),
        lambda: ctypes.CDLL("libc.so.6"),
        multiprocessing.Lock,
        os.fork,
        lambda: os.chown("/tmp", 0, 0),
    ]
    return {
        "modules": all(map(importlib.import_module, MODULES)),
        "calls": all(map(fails, calls)),
        "user": getpass.getuser() == pwd.getpwuid(os.getuid()).pw_name != "root",
    }


def fails(call: Callable[[], object], error: type[OSError] = OSError) -> bool:
    try:
        call()
    except error:
        return True
    return False
