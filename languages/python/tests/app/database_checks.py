"""Checks `sqlite3` on files. The native run shows that the expectations are right."""

import importlib
import os
import shutil
import sqlite3
import sys
import tempfile
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import Any
from unittest import mock


def check() -> dict[str, bool]:
    with tempfile.TemporaryDirectory() as folder:
        path = f"{folder}/a.db"
        query(path, "CREATE TABLE t AS SELECT 1 AS a")
        checks = check_locks(path) | check_files(path) | check_functions(path)
        return checks | check_virtual_table(f"{folder}/b.db")


def query(name: str, sql: str = "SELECT sum(a) FROM t") -> Any:
    """Returns the first value, or the name of the error."""
    try:
        with closing(sqlite3.connect(name, timeout=0.05, uri=True)) as connection:
            connection.create_function("twice", 1, lambda value: 2 * value)
            return next(connection.execute(sql), [None])[0]
    except sqlite3.Error as error:
        return error.sqlite_errorname


def check_locks(path: str) -> dict[str, bool]:
    with closing(sqlite3.connect(path)) as writer:
        writer.execute("INSERT INTO t VALUES (2)")
        checks = {
            "reader beside a writer": query(path) == 1,
            "second writer": query(path, "BEGIN IMMEDIATE") == "SQLITE_BUSY",
        }
        writer.commit()
        return checks | {"commit": query(path) == 3}


def check_files(path: str) -> dict[str, bool]:
    with (
        closing(sqlite3.connect(path)) as source,
        closing(sqlite3.connect(f"{path}.backup")) as target,
    ):
        source.backup(target)
    query(path, f"VACUUM INTO '{path}.export'")
    content = Path(path).read_bytes()
    Path(f"{path}.logged").write_bytes(content[:18] + b"\2\2" + content[20:])
    return {
        "copy of a database": query(shutil.copyfile(path, f"{path}.copy")) == 3,
        "backup": query(f"{path}.backup") == 3,
        "export": query(f"{path}.export") == 3,
        "header of WAL mode": query(f"{path}.logged") == 3,
        "WAL mode": query(path, "PRAGMA journal_mode = WAL") in ("wal", "delete"),
        "missing folder": query(f"{path}.none/a.db") == "SQLITE_CANTOPEN",
        "missing database": query(f"file:{path}.none?mode=rw") == "SQLITE_CANTOPEN",
        "nothing created": not os.path.exists(f"{path}.none"),
    }


def check_virtual_table(path: str) -> dict[str, bool]:
    """The schema selects the node's SQLite. The source must not, so it hides the words."""
    name = "dhow_wasi.node_sqlite" if sys.platform == "wasi" else "sqlite3"
    with closing(importlib.import_module(name).Connection(path)) as connection:
        connection.execute(f"CREATE VIRTUAL TABLE t USING {'rtree'}(a, low, high)")
    with closing(sqlite3.connect(path)) as connection, connection:
        connection.execute("INSERT INTO t VALUES (1, 0, 2), (2, 5, 6)")
        bindings = [is_rejected(connection, it) for it in ([], [1, 2], {1}, iter([1]))]
        cursor = connection.cursor()
        cursor.close()
        is_closed = is_rejected(cursor, [1])
        numbered = connection.execute("SELECT ?2, ?, ?1", [1, 2, 3]).fetchall()
    return check_zone(path) | {
        "wrong bindings": all(bindings),
        "closed cursor": is_closed,
        "numbered bindings": numbered == [(2, 3, 1)],
        "R-tree": query(path, "SELECT a FROM t WHERE low > 1") == 2,
        "function beside an R-tree": query(path, "SELECT twice(2)") == 4,
    }


def is_rejected(connection: Any, parameters: Any) -> bool:
    try:
        connection.execute("SELECT ?", parameters)
    except sqlite3.ProgrammingError:
        return True
    return False


def in_transaction(path: str) -> sqlite3.Connection:
    return sqlite3.connect(path, timeout=0, autocommit=False)


def check_zone(path: str) -> dict[str, bool]:
    """No node is in this zone."""
    local = "time(0, 'unixepoch', 'localtime')"
    with closing(sqlite3.Connection(path)) as connection:
        connection.execute("CREATE TABLE plain AS SELECT 1 AS a")
        connection.execute(f"CREATE VIEW v AS SELECT {local}")
        connection.execute(f"CREATE TABLE log (a DEFAULT ({local}))")
    with mock.patch.dict(os.environ, TZ="XXX-1:07"):
        time.tzset()
        with closing(sqlite3.connect(path)) as connection:
            sql = "SELECT time(0, 'unixepoch', ?) UNION ALL SELECT * FROM v"
            times = connection.execute(sql, ["localtime"]).fetchall()
            with suppress(sqlite3.NotSupportedError):
                connection.execute("INSERT INTO log DEFAULT VALUES")
            times += connection.execute("SELECT a FROM log").fetchall()
        with closing(in_transaction(path)) as connection:
            connection.text_factory = bytes
            with suppress(sqlite3.NotSupportedError):
                found = connection.execute("SELECT * FROM v").fetchone()
                times.append((found[0].decode(),))
        checks = {"writers in another zone": is_locking_native(path)}
    time.tzset()
    return checks | {
        "local time beside an R-tree": set(times) == {("01:07:00",)},
        "writers beside an R-tree": is_locking_native(path),
    }


def is_locking_native(path: str) -> bool:
    """A new connection holds no lock before its first change succeeds."""
    change = "UPDATE plain SET a = 2"
    with closing(sqlite3.connect(path, timeout=0)) as first:
        first.execute("BEGIN EXCLUSIVE")
        first.execute(change)
        with closing(in_transaction(path)) as second:
            first.commit()
            first.execute(change)
            second.execute("SELECT 1")
            with suppress(sqlite3.OperationalError):
                second.execute(change)
            first.commit()
            return second.execute(change).rowcount == 1


def check_functions(path: str) -> dict[str, bool]:
    day = "2024-01-02"
    return {
        "functions": query(path, "SELECT twice(floor(sqrt(10)))") == 6,
        "local time": query(path, f"SELECT date('{day}', 'localtime', 'utc')") == day,
    }
