# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Asks the node's SQLite to find, recover and check the files of databases.

A label has a file of the node's choice. So may a path that Dhow 0.5 has used.
"""

import functools
import os
import re
import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any
from urllib.parse import quote

from componentize_py_types import Err
from wit_world.imports import database as node

from . import files, snapshot

# The names that an instance remembers. Beyond them, it asks the node again.
NAMES_MAX = 1024
# The starts of the paths of copies, and of files that stand in for memory.
COPY, TEMPORARY = "/tmp/.dhow-", "/tmp/.dhow-.memory-"
ERROR_NAMES = {
    code: name
    for name, code in vars(sqlite3).items()
    if re.match(
        "SQLITE_(BUSY|CANTOPEN|CONSTRAINT|ERROR|FULL|IOERR|LOCKED|PERM|READONLY)", name
    )
}

# The file of each label and path.
_files: dict[str, str] = {}
# The files that seem damaged, and those that the node has checked.
_suspected: set[bytes] = set()
_checked: set[bytes] = set()


def find(name: str, *, may_create: bool) -> str:
    """Returns the file of a label or an absolute path. Applies a label's migrations."""
    if name in _files and os.path.exists(_files[name]):
        return _files[name]
    is_label = not name.startswith("/")
    if os.path.isdir(name) and not is_label:
        return name
    # Unlike SQLite, the node would create a missing directory.
    may_create = may_create and os.path.isdir(os.path.dirname(name))
    may_open = is_label or may_create or os.path.isfile(name)
    path = _ask(name) if may_open else _probe(name)
    if path is None:
        return name
    if not path.startswith("/"):
        path = _copy_out(name)
    if len(_files) >= NAMES_MAX:
        _files.clear()
    _files[name] = _files[path] = path
    return path


def name_of(path: str) -> str:
    """Returns the name by which the node opens a file."""
    if path.startswith(COPY):
        return path
    return next((name for name in _files if _files[name] == path), path)


def temporary() -> str:
    return f"{TEMPORARY}{os.urandom(8).hex()}.db"


def remove_if_temporary(path: str) -> None:
    if path.startswith(TEMPORARY):
        os.remove(path)


@functools.cache
def scratch() -> sqlite3.Connection:
    """An empty database of the interpreter's SQLite."""
    return sqlite3.Connection(":memory:")


def recover(file: bytes) -> None:
    """Has the node apply and remove the write-ahead log of a file, unless it is locked."""
    _try(file, "PRAGMA schema_version")


def suspect_damage(file: bytes) -> None:
    _suspected.add(file)


def report_damage() -> None:
    """Shows the node any suspected damage, so that it reports and repairs the claim."""
    while _suspected:
        file = _suspected.pop()
        if file not in _checked and os.path.exists(file):
            _checked.add(file)
            # The program already has the error.
            with suppress(sqlite3.Error):
                if not _try(file, "PRAGMA quick_check(1)"):
                    _checked.remove(file)


def _try(file: bytes, sql: str) -> bool:
    """Runs a statement on the node. Returns False if the file is locked."""
    try:
        with _open(name_of(os.fsdecode(file))) as connection:
            connection.execute(sql, [])
    except sqlite3.OperationalError as error:
        if error.sqlite_errorcode & 0xFF != sqlite3.SQLITE_BUSY:
            raise
        return False
    return True


def _ask(name: str) -> str:
    with _open(name) as connection:
        return _last_file(connection)


def _probe(path: str) -> str | None:
    """Like `_ask`, but creates nothing."""
    with _open(":memory:") as connection:
        try:
            connection.execute(f"ATTACH 'file:{quote(path)}?mode=rw' AS found", [])
        except Err as error:
            # A database that has moved, or whose recovery fails, has the same code.
            if error.value.message.endswith(": no such database"):
                return None
            raise
        return _last_file(connection)


def _copy_out(name: str) -> str:
    """Copies a database that has no volume, and thus no visible file, to /tmp."""
    path = f"{COPY}{quote(name, safe='')}.db"
    if not os.path.isdir("/tmp"):
        raise sqlite3.OperationalError(f"mount a volume for the database `{name}`")
    if not os.path.exists(path):
        copy = f"{path}.{os.urandom(8).hex()}"
        with _open(name) as connection:
            connection.execute("BACKUP", [*map(node.Value_Text, ("main", copy))])
        # Another instance may have been faster.
        with suppress(FileExistsError):
            os.link(copy, path)
        os.remove(copy)
    return path


def _last_file(connection: node.Connection) -> str:
    cell: Any = connection.execute("PRAGMA database_list", []).rows[-1][2]
    return str(cell.value)


@contextmanager
def _open(name: str) -> Iterator[node.Connection]:
    if not files.is_mounted:
        snapshot.refuse("opens a database")
    # Text that is not valid Unicode would trap in the call.
    name.encode()
    try:
        with node.Connection.open(name) as connection:
            # A pragma also keeps the connection, and thus its locks, out of the pool.
            connection.execute("PRAGMA busy_timeout = 5000", [])
            _require_locks(connection)
            yield connection
    except Err as failure:
        subject = "" if name == ":memory:" else f": {name}"
        error = sqlite3.OperationalError(failure.value.message + subject)
        error.sqlite_errorcode = failure.value.code
        error.sqlite_errorname = ERROR_NAMES.get(failure.value.code, "unknown")
        raise error from None


def _require_locks(connection: node.Connection) -> None:
    """Agents have had locks for as long as this statement, which does nothing here."""
    try:
        connection.execute("INTERRUPT", [])
    except Err:
        raise sqlite3.NotSupportedError(
            "this node cannot lock a database for Python's SQLite: update its agent "
            "to 0.6 or later, or run an image that Dhow 0.5 has built"
        ) from None
