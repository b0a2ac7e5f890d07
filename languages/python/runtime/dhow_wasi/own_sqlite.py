# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Gives the interpreter's SQLite the node's locks, and the databases that the node keeps.

It lacks full-text search and R-trees, so `connect` gives the programs and the databases
that use them to `node_sqlite`.

The build decodes the extension from vfs.base64. Its source is
languages/python/packages/vfs/vfs.c in Dhow's repository.
"""

import functools
import importlib.util
import os
import re
import sqlite3
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, quote, unquote, urlsplit

from . import database_files, files, node_sqlite
from .sql_text import DATE_FUNCTIONS

# The positions of `factory` and `uri` among the arguments after the name.
FACTORY_AT, URI_AT = 4, 6
# The creation of a table that needs the node's SQLite.
VIRTUAL_TABLE = re.compile(r"(?i)\busing\s+[\"'`\[]?(fts[345]|rtree)")
# A program that imports this chooses the node's SQLite itself.
EXPLICIT = re.compile(r"\bdhow_wasi(\.| import )sqlite\b")
# The header's format versions of a database without WAL mode.
VERSIONS, ROLLBACK = slice(18, 20), b"\1\1"
# SQLite's own, faster functions get the calls with no modifiers, and those with more.
MODIFIERS_MAX = 8
# A time that SQLite knows to be in UTC.
IN_UTC = re.compile(r"(?i)now|subsec(ond)?|.*:\d\d(\.\d+)? *(Z|[-+]\d\d:\d\d) *")
# The most output that SQLite's generator computes ahead.
RANDOM_BLOCK_BYTES = 64

_connect: Any = sqlite3.connect
_create_function = sqlite3.Connection.create_function
_vfs: Any = None
# Whether all databases use the node's SQLite, or None if their schemas decide.
_prefers_node: bool | None = None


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
    _choose_sqlite()


def _choose_sqlite() -> None:
    global _prefers_node
    paths = files.project_files(".py", ".sql")
    texts = {path: Path(path).read_text("latin-1") for path in paths}
    if any(map(EXPLICIT.search, texts.values())):
        _prefers_node = False
    elif found := [path for path in paths if VIRTUAL_TABLE.search(texts[path])]:
        _prefers_node = True
        files.remark(
            "note: `sqlite3` uses the node's SQLite, for the full-text search or R-tree "
            f"in {os.path.relpath(found[0], files.PROJECT)}"
        )


def resume() -> None:
    """Keeps instances from sharing `random()`, if a library used it during the build."""
    if _vfs.reseed():
        database_files.scratch().execute(
            "SELECT randomblob(?)", [RANDOM_BLOCK_BYTES]
        ).fetchall()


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
    is_private = name in ("", ":memory:") and not query
    if is_private and _prefers_node and files.is_mounted and os.access("/tmp", os.W_OK):
        # The node's databases in memory are shared, and last as long as the container.
        connection = _connect_to_node(database_files.temporary(), *args, **options)
    elif name in ("", ":memory:") or mode == "memory" or "\0" in name:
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
        needs_node = (
            _has_virtual_table(path) if _prefers_node is None else _prefers_node
        )
        open_database = _connect_to_node if needs_node else _connect
        connection = open_database(database, *args, **options)
    if isinstance(connection, sqlite3.Connection):
        for function, fixed in DATE_FUNCTIONS.items():
            call = functools.partial(_in_local_time, function)
            for count in range(fixed + 1, fixed + MODIFIERS_MAX + 1):
                _create_function(connection, function, count, call, deterministic=True)
    return connection


def _connect_to_node(database: Any, *args: Any, **options: Any) -> Any:
    if len(args) > FACTORY_AT:
        factory = node_sqlite.extend(args[FACTORY_AT], node_sqlite.Connection)
        args = (*args[:FACTORY_AT], factory, *args[FACTORY_AT + 1 :])
    else:
        given = options.get("factory", sqlite3.Connection)
        options["factory"] = node_sqlite.extend(given, node_sqlite.Connection)
    return _connect(database, *args, **options)


@functools.lru_cache(database_files.NAMES_MAX)
def _has_virtual_table(path: str) -> bool:
    """The program's own connection reports any problem with the file."""
    with suppress(OSError, sqlite3.Error):
        if os.path.getsize(path):
            with closing(_connect(path)) as connection:
                rows = connection.execute(
                    "SELECT sql FROM sqlite_schema WHERE NOT rootpage"
                )
                return any(
                    VIRTUAL_TABLE.search(sql or "") for (sql,) in rows.fetchall()
                )
    return False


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
        # Another program may have changed the schema.
        _has_virtual_table.cache_clear()
        error.add_note(
            "Only the node's SQLite has it. `sqlite3.connect` uses that one if the project's "
            "source has the words `USING fts5` or `USING rtree`, even in a comment"
        )
    if re.match("SQLITE_(CORRUPT|NOTADB)", str(value)):
        database_files.suspect_damage(_vfs.last_read())


def _in_local_time(function: str, *values: Any) -> Any:
    """This SQLite returns NULL for `localtime` and `utc`, so they become offsets."""
    fixed = DATE_FUNCTIONS[function]
    kept = [*values[:fixed]]
    zone = "utc" if IN_UTC.fullmatch(str(kept[-1])) else None
    for modifier in values[fixed:]:
        name = str(modifier).lower()
        if name not in ("localtime", "utc"):
            kept.append(modifier)
        elif name != zone:
            zone = name
            seconds = _select("unixepoch", kept[fixed - 1 :]) or 0
            offset = time.localtime(seconds).tm_gmtoff
            if name == "utc":
                offset = -time.localtime(seconds - offset).tm_gmtoff
            kept.append(f"{offset} seconds")
    return _select(function, kept)


def _select(function: str, values: list[Any]) -> Any:
    sql = f"SELECT {function}({','.join('?' * len(values))})"
    return database_files.scratch().execute(sql, values).fetchone()[0]
