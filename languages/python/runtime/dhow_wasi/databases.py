# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Makes `sqlite3.connect` open the node's SQLite, whose locks end with the instance.

Databases in memory stay with the interpreter's own SQLite.
"""

import functools
import os
import re
import sqlite3
from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from pathlib import Path
from typing import Any, NoReturn, Self
from urllib.parse import parse_qs, unquote, urlsplit

from componentize_py_types import Err
from wit_world.imports import database as node

from . import files, snapshot
from .sqlite import CHANGES, TOKEN

OPTIONS = ("timeout", "detect_types", "isolation_level", "check_same_thread", "factory")
# By SQLite's primary result code.
ERRORS = {
    11: sqlite3.DatabaseError,
    18: sqlite3.DataError,
    19: sqlite3.IntegrityError,
    20: sqlite3.IntegrityError,
    26: sqlite3.DatabaseError,
}
ERROR_NAMES = {
    code: name
    for name, code in vars(sqlite3).items()
    if re.match("SQLITE_(BUSY|CONSTRAINT|ERROR|FULL|LOCKED|READONLY)", name)
}
# Built-in functions that programs replace. The node would silently use its own.
BUILT_IN = {"glob", "like", "lower", "upper"}
# The number of statements whose analysis is kept, as in `cached_statements`.
CACHED_MAX = 128

_connect: Any = sqlite3.connect


def install() -> None:
    for module in (sqlite3, sqlite3.dbapi2):
        vars(module)["connect"] = connect


def connect(database: Any, *args: Any, **options: Any) -> Any:
    options.update(zip((*OPTIONS, "cached_statements", "uri"), args, strict=False))
    name, query = os.fsdecode(database), dict[str, list[str]]()
    if name.startswith("file:"):
        name, query = unquote(urlsplit(name).path), parse_qs(urlsplit(name).query)
    if name in ("", ":memory:") or "memory" in query.get("mode", ()):
        return _connect(database, **options)
    if files.is_packed(name):
        copy = _connect(":memory:", **options)
        copy.deserialize(Path(name).read_bytes())
        copy.execute("PRAGMA query_only = ON")
        return copy
    if not files.is_mounted:
        snapshot.refuse("opens a database")
    factory = _extend(options.pop("factory", sqlite3.Connection), Connection)
    is_label = re.fullmatch(r"[\w-]+", name)
    connection = factory(name if is_label else os.path.abspath(name), **options)
    if "ro" in query.get("mode", ()):
        connection.execute("PRAGMA query_only = ON")
    return connection


@functools.cache
def _extend(factory: type, ours: type) -> Any:
    """Puts our class between a program's own class and the one in `sqlite3`."""
    if issubclass(ours, factory):
        return ours
    return type(factory.__name__, (factory, ours), {})


class _Connection:
    """Has no base, so that type checkers do not compare it with `sqlite3`'s overloads."""

    row_factory: Any = None
    text_factory: Any = str
    isolation_level: str | None = ""
    _autocommit: int = -1
    _database: node.Connection | None = None

    def __init__(self, name: str, **options: Any) -> None:
        self._detect_types: int = options.get("detect_types", 0)
        self._functions: set[str] = set()
        try:
            self._database = node.Connection.open(name)
        except Err as error:
            raise _convert(error.value) from None
        # Agents of 0.5 switch them on. A pragma that is set keeps a connection from the pool.
        if self._run("PRAGMA foreign_keys").rows != [[node.Value_Integer(0)]]:
            self._run("PRAGMA foreign_keys = OFF")
        if "timeout" in options:
            milliseconds = int(min(options["timeout"] * 1000, 2**31 - 1))
            self._run(f"PRAGMA busy_timeout = {milliseconds}")
        self.isolation_level = options.get("isolation_level", "")
        self.autocommit = options.get("autocommit", -1)

    def __setattr__(self, name: str, value: Any) -> None:
        object.__setattr__(self, name, value)
        if name == "isolation_level" and value is None:
            self.commit()

    @property
    def autocommit(self) -> int:
        return self._autocommit

    @autocommit.setter
    def autocommit(self, value: int) -> None:
        self._autocommit = value
        if value != -1 and self.in_transaction == value:
            self._run("COMMIT" if value else "BEGIN")

    @property
    def in_transaction(self) -> bool:
        return self._open().in_transaction()

    @property
    def total_changes(self) -> Any:
        return self._run("SELECT total_changes()").rows[0][0].value  # type: ignore[union-attr]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        try:
            if kind is None:
                return self.commit()
        except sqlite3.Error:
            self.rollback()
            raise
        self.rollback()

    def cursor(self, factory: type = sqlite3.Cursor) -> Any:
        self._open()
        cursor = _extend(factory, Cursor)(self)
        cursor.row_factory = self.row_factory or cursor.row_factory
        return cursor

    def execute(self, sql: str, parameters: Any = ()) -> Any:
        return self.cursor().execute(sql, parameters)

    def executemany(self, sql: str, rows: Iterable[Any]) -> Any:
        return self.cursor().executemany(sql, rows)

    def executescript(self, script: str) -> Any:
        return self.cursor().executescript(script)

    def commit(self) -> None:
        self._end("COMMIT")

    def rollback(self) -> None:
        self._end("ROLLBACK")

    def close(self) -> None:
        if self._database:
            self._database.__exit__(None, None, None)
            self._database = None

    def getlimit(self, category: int) -> int:
        return _limit(category)

    def create_function(self, name: str, *_: object, **__: object) -> None:
        """ORMs always register some. A statement that needs one fails."""
        if name.lower() in BUILT_IN:
            self._refuse()
        self._functions.add(name.lower())

    create_aggregate = create_window_function = create_collation = create_function

    def _refuse(self, *_: object, **__: object) -> NoReturn:
        raise sqlite3.NotSupportedError("the node's SQLite does not support this call")

    backup = blobopen = serialize = deserialize = setlimit = setconfig = _refuse
    set_authorizer = set_progress_handler = set_trace_callback = interrupt = _refuse

    def _end(self, sql: str) -> None:
        if self._autocommit != 1 and self.in_transaction:
            self._run(sql)
        if self._autocommit == 0:
            self._run("BEGIN")

    def _open(self) -> node.Connection:
        if self._database is None:
            raise sqlite3.ProgrammingError("the database is closed")
        return self._database

    def _run(self, sql: str, values: Iterable[Any] = ()) -> node.Outcome:
        # Text that is not valid Unicode would trap in the call.
        sql.encode()
        try:
            return self._open().execute(sql, [_encode(value) for value in values])
        except Err as error:
            missing = re.match(r"no such [\w ]+: (\w+)", error.value.message)
            if missing and missing[1].lower() in self._functions:
                problem = (
                    f"the node's SQLite cannot call `{missing[1]}`, which is in Python"
                )
                raise sqlite3.NotSupportedError(problem) from None
            raise _convert(error.value) from None


class _Cursor:
    arraysize = 1
    connection: Any = None
    description: tuple[Any, ...] | None = None
    lastrowid: int | None = None
    row_factory: Any = None
    rowcount = -1

    def __init__(self, connection: _Connection) -> None:
        self.connection = connection
        self._rows: Iterator[tuple[Any, ...]] = iter(())

    def __next__(self) -> Any:
        row = next(self._rows)
        if isinstance(self.row_factory, type) and issubclass(
            self.row_factory, sqlite3.Row
        ):
            return self.row_factory(_describing(self.description), row)
        return self.row_factory(self, row) if self.row_factory else row

    def execute(self, sql: str, parameters: Any = ()) -> Self:
        verb, names = _analyze(sql)
        if isinstance(parameters, Mapping):
            if missing := [name for name in names if name not in parameters]:
                raise sqlite3.ProgrammingError(
                    f"no value for the parameter :{missing[0]}"
                )
            parameters = [parameters[name] for name in names]
        connection, changes = self.connection, verb in CHANGES
        self.description, self._rows, self.rowcount = None, iter(()), -1
        if not verb:
            return self
        is_implicit = (
            connection.autocommit == -1 and connection.isolation_level is not None
        )
        if changes and is_implicit and not connection.in_transaction:
            connection._run(f"BEGIN {connection.isolation_level}")
        outcome = connection._run(sql, parameters)
        self.rowcount = outcome.changes if changes else -1
        self.lastrowid = outcome.last_insert_rowid
        if outcome.columns:
            self._take(outcome)
        return self

    def executemany(self, sql: str, rows: Iterable[Any]) -> Self:
        self.rowcount = sum(_Cursor.execute(self, sql, row).rowcount for row in rows)
        return self

    def executescript(self, script: str) -> Self:
        if self.connection.autocommit == -1:
            self.connection.commit()
        for statement in _split(script):
            self.connection._run(statement)
        return self

    def fetchone(self) -> Any:
        return next(self, None)

    def fetchmany(self, size: int | None = None) -> list[Any]:
        return list(islice(iter(self), self.arraysize if size is None else size))

    def fetchall(self) -> list[Any]:
        return list(iter(self))

    def __iter__(self) -> Self:
        return self

    def close(self) -> None:
        self._rows = iter(())

    def _take(self, outcome: node.Outcome) -> None:
        detect, text = self.connection._detect_types, self.connection.text_factory
        names, converters = [], []
        for name, declared in zip(outcome.columns, outcome.declared_types, strict=True):
            converter = None
            if detect & sqlite3.PARSE_COLNAMES and "[" in name:
                name, _, named = name.partition("[")
                name = name.removesuffix(" ")
                converter = sqlite3.converters.get(named.partition("]")[0].upper())
            if detect & sqlite3.PARSE_DECLTYPES and not converter:
                first = declared.partition("(")[0].partition(" ")[0]
                converter = sqlite3.converters.get(first.upper())
            names.append(name)
            converters.append(converter)

        def decode(cell: node.Value, converter: Any) -> Any:
            value = getattr(cell, "value", None)
            if converter and value is not None:
                return converter(value if type(value) is bytes else str(value).encode())
            return (
                text(value.encode())
                if text is not str and type(value) is str
                else value
            )

        self.description = tuple((name, *[None] * 6) for name in names)
        self._rows = (tuple(map(decode, row, converters)) for row in outcome.rows)


Connection = type("Connection", (_Connection, sqlite3.Connection), {})
Cursor = type("Cursor", (_Cursor, sqlite3.Cursor), {})


@functools.cache
def _scratch() -> Any:
    return _connect(":memory:")


def _limit(category: int) -> int:
    """Returns the interpreter's own limit, except that the node's statements are shorter."""
    limit: int = _scratch().getlimit(category)
    return min(limit, 1 << 20 if category == sqlite3.SQLITE_LIMIT_SQL_LENGTH else 32766)


@functools.lru_cache(CACHED_MAX)
def _describing(description: tuple[Any, ...]) -> Any:
    """Returns a real cursor with these columns, from which `sqlite3.Row` takes its keys."""
    names = (column[0].replace('"', '""') for column in description)
    return _scratch().execute("SELECT " + ", ".join(f'0 AS "{name}"' for name in names))


def _split(script: str) -> Iterator[str]:
    start = None
    for token in TOKEN.finditer(script):
        if token[1] != ";":
            start = token.start() if token[1] and start is None else start
        elif start is not None and sqlite3.complete_statement(
            script[start : token.end()]
        ):
            yield script[start : token.end()]
            start = None
    if start is not None:
        yield script[start:]


@functools.lru_cache(CACHED_MAX)
def _analyze(sql: str) -> tuple[str, list[str]]:
    """Returns a statement's first word, and the names of its parameters."""
    # The node would ignore the statements after the first.
    if ";" in sql and len(list(_split(sql))) > 1:
        raise sqlite3.ProgrammingError("execute takes one statement at a time")
    tokens = (token[1] for token in TOKEN.finditer(sql) if token[1] not in (None, ";"))
    verb = next(tokens, "").upper()
    has_names = ":" in sql or "@" in sql or "$" in sql
    names = (
        dict.fromkeys(word for word in tokens if word[0] in ":@$") if has_names else {}
    )
    return verb, [name[1:] for name in names]


def _encode(value: Any) -> node.Value:
    match sqlite3.adapt(value, sqlite3.PrepareProtocol, value):
        case None:
            return node.Value_Null()
        case int(number):
            if not -(2**63) <= number < 2**63:
                raise OverflowError("the integer is too large for SQLite")
            return node.Value_Integer(int(number))
        case float(real):
            return node.Value_Real(real)
        case str(text):
            return node.Value_Text(str.encode(text).decode())
        case bytes() | bytearray() | memoryview() as blob:
            return node.Value_Blob(bytes(blob))
    raise sqlite3.ProgrammingError(f"cannot bind a value of {type(value)}")


def _convert(error: node.Error) -> sqlite3.Error:
    converted = ERRORS.get(error.code & 0xFF, sqlite3.OperationalError)(error.message)
    converted.sqlite_errorcode = error.code
    converted.sqlite_errorname = ERROR_NAMES.get(error.code, "unknown")
    return converted
