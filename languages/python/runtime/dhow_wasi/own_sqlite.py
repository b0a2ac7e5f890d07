# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Gives the interpreter's SQLite the node's locks, and the databases that the node keeps.

The build decodes the extension from vfs.base64. Its source is
languages/python/packages/vfs/vfs.c in Dhow's repository.
"""

import functools
import importlib.util
import os
import re
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, quote, unquote, urlsplit

from . import database_files, files

# The position of `uri` among the arguments after the name.
URI_AT = 6
# The header's format versions of a database without WAL mode.
VERSIONS, ROLLBACK = slice(18, 20), b"\1\1"
# The functions for dates, and their arguments before any modifiers.
DATE_FUNCTIONS = dict.fromkeys(
    ("date", "datetime", "julianday", "time", "unixepoch"), 1
)
DATE_FUNCTIONS["strftime"] = 2
# SQLite's own, faster functions get the calls with no modifiers, and those with more.
MODIFIERS_MAX = 8
# The most output that SQLite's generator computes ahead.
RANDOM_BLOCK_BYTES = 64

_connect: Any = sqlite3.connect
_vfs: Any = None


def install() -> None:
    global _vfs
    path = f"{files.ADAPTER}/_vfs.abi3.so"
    spec = importlib.util.spec_from_file_location("_vfs", path)
    assert spec, "the suffix is that of an extension"
    _vfs = importlib.util.module_from_spec(spec)
    with closing(_connect(":memory:")) as connection:
        if not _vfs.install(connection, _locate, database_files.recover):
            raise ImportError(
                "this version of componentize-py has an unknown SQLite: remove it from "
                "the project's dependencies"
            )
    for module in (sqlite3, sqlite3.dbapi2):
        vars(module)["connect"] = connect
    sqlite3.DatabaseError.__setattr__ = _observe  # type: ignore[assignment,method-assign]


def resume() -> None:
    """Keeps instances from sharing `random()`, if a library used it during the build."""
    if _vfs.reseed():
        _plain().execute("SELECT randomblob(?)", [RANDOM_BLOCK_BYTES]).fetchall()


def finish() -> None:
    """Ends a request or a command."""
    database_files.report_damage()


@functools.wraps(_connect)
def connect(database: Any, *args: Any, **options: Any) -> Any:
    name, query = os.fsdecode(database), ""
    if name.startswith("file:"):
        name, query = unquote(urlsplit(name).path), urlsplit(name).query
        if len(args) <= URI_AT:
            options["uri"] = True
    settings = {key: values[-1] for key, values in parse_qs(query).items()}
    mode = "memory" if settings.get("vfs") == "memdb" else settings.get("mode", "rwc")
    if name in ("", ":memory:") or mode == "memory" or "\0" in name:
        connection = _connect(database, *args, **options)
    elif files.is_packed(name):
        content = bytearray(Path(name).read_bytes())
        content[VERSIONS] = ROLLBACK[: len(content[VERSIONS])]
        connection = _connect(":memory:", *args, **options)
        connection.deserialize(content)
        connection.execute("PRAGMA query_only = ON")
    else:
        name = name if re.fullmatch(r"[\w-]+", name) else os.path.abspath(name)
        path = database_files.find(name, may_create=mode == "rwc")
        if path != name:
            database = f"file:{quote(path)}?{query}" if query else path
        connection = _connect(database, *args, **options)
    if isinstance(connection, sqlite3.Connection):
        for function, fixed in DATE_FUNCTIONS.items():
            call = functools.partial(_in_utc, function)
            for count in range(fixed + 1, fixed + MODIFIERS_MAX + 1):
                connection.create_function(function, count, call, deterministic=True)
    return connection


def _locate(name: bytes) -> bytes:
    """SQLite calls this for every database, also in `ATTACH` and `VACUUM INTO`."""
    path = os.path.abspath(os.fsdecode(name))
    if files.is_packed(path):
        raise OSError(
            f"only `sqlite3.connect` opens the packed {path}: copy it to /tmp"
        )
    return os.fsencode(database_files.find(path, may_create=False))


def _observe(error: sqlite3.DatabaseError, name: str, value: Any) -> None:
    """Sees each error of SQLite, also one that the program catches."""
    Exception.__setattr__(error, name, value)
    if name != "sqlite_errorname":
        return
    if re.match("(?i)no such module: (fts|rtree)", str(error)):
        error.add_note(
            "Python's SQLite lacks it here: use `dhow_wasi.sqlite`, the node's"
        )
    if re.match("SQLITE_(CORRUPT|NOTADB)", str(value)):
        database_files.suspect_damage(_vfs.last_read())


def _in_utc(function: str, *values: Any) -> Any:
    """This SQLite returns NULL for `localtime` and `utc`. Local time is UTC here."""
    kept = [it for it in values if str(it).lower() not in ("localtime", "utc")]
    sql = f"SELECT {function}({','.join('?' * len(kept))})"
    return _plain().execute(sql, kept).fetchone()[0]


@functools.cache
def _plain() -> Any:
    return _connect(":memory:")
