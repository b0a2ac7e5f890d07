# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""The node's SQLite, with the usual part of the `sqlite3` module's interface."""

import sqlite3
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any, Self, cast

from .sql_text import CHANGES, TOKEN

IN_CLUSTER = sys.platform == "wasi"
if IN_CLUSTER:
    from componentize_py_types import Err
    from wit_world.imports import sqlite as node

Parameters = Sequence[Any] | Mapping[str, Any]


def connect(name: str = "default") -> sqlite3.Connection:
    """Opens a database of the node, or the file NAME.db outside a cluster."""
    if IN_CLUSTER:
        return cast(sqlite3.Connection, Connection(name))
    return sqlite3.connect(f"{name}.db")


class Connection:
    # Setting an attribute that has no effect here, such as `row_factory`, must fail.
    __slots__ = ("_database", "isolation_level")

    def __init__(self, name: str) -> None:
        self.isolation_level: str | None = ""
        try:
            self._database: node.Connection | None = node.Connection.open(name)
        except Err as error:
            raise _convert(error.value) from None
        # Unlike `sqlite3`, Spin's interface switches them on.
        self._run("PRAGMA foreign_keys = OFF", ())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        try:
            if kind is None:
                self.commit()
        finally:
            self.rollback()

    def cursor(self) -> "Cursor":
        return Cursor(self)

    def execute(self, sql: str, parameters: Parameters = ()) -> "Cursor":
        return self.cursor().execute(sql, parameters)

    def executemany(self, sql: str, rows: Iterable[Parameters]) -> "Cursor":
        return self.cursor().executemany(sql, rows)

    def commit(self) -> None:
        self._control("COMMIT", "no transaction is active")

    def rollback(self) -> None:
        self._control("ROLLBACK", "no transaction is active")

    def close(self) -> None:
        if self._database:
            self._database.__exit__(None, None, None)
            self._database = None

    def create_function(self, name: str, *_: object, **__: object) -> None:
        # SQLAlchemy always registers these. A statement that needs a missing one fails.
        if name not in ("floor", "regexp"):
            raise sqlite3.NotSupportedError("the node cannot call Python functions")

    def _control(self, sql: str, harmless: str) -> None:
        """Begins or ends a transaction. Only the node knows whether one is open."""
        try:
            self._run(sql, ())
        except sqlite3.OperationalError as error:
            if harmless not in str(error):
                raise

    def _run(self, sql: str, values: Sequence[Any]) -> tuple[list[str], list[Any]]:
        if self._database is None:
            raise sqlite3.ProgrammingError("the database is closed")
        # Text that is not valid Unicode would trap in the call.
        sql.encode()
        try:
            result = self._database.execute(sql, [_encode(value) for value in values])
        except Err as error:
            raise _convert(error.value) from None
        rows = [tuple(getattr(v, "value", None) for v in r.values) for r in result.rows]
        return result.columns, rows


class Cursor(Iterator[Any]):
    arraysize = 1

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.description: tuple[Any, ...] | None = None
        self.rowcount = -1
        self.lastrowid: int | None = None
        self._rows: Iterator[Any] = iter(())

    def __next__(self) -> Any:
        return next(self._rows)

    def execute(self, sql: str, parameters: Parameters = ()) -> Self:
        tokens = [match for match in TOKEN.finditer(sql) if match[1]]
        # The node would ignore the statements after the first.
        ends = (token.end() for token in tokens[:-1] if token[1] == ";")
        if any(sqlite3.complete_statement(sql[:end]) for end in ends):
            raise sqlite3.ProgrammingError("execute takes one statement at a time")
        if isinstance(parameters, Mapping):
            names = dict.fromkeys(token[1] for token in tokens if token[1][0] in ":@$")
            parameters = [parameters[name[1:]] for name in names]
        changes = bool(tokens) and tokens[0][1].upper() in CHANGES
        level = self.connection.isolation_level
        if changes and level is not None:
            self.connection._control(f"BEGIN {level}", "within a transaction")
        columns, rows = self.connection._run(sql, parameters)
        self.description = tuple((name, *[None] * 6) for name in columns) or None
        self._rows, self.rowcount = iter(rows), -1
        if changes:
            _, rows = self.connection._run("SELECT changes(), last_insert_rowid()", ())
            self.rowcount, self.lastrowid = rows[0]
        return self

    def executemany(self, sql: str, rows: Iterable[Parameters]) -> Self:
        self.rowcount = sum(self.execute(sql, row).rowcount for row in rows)
        return self

    def fetchone(self) -> Any:
        return next(self, None)

    def fetchmany(self, size: int | None = None) -> list[Any]:
        return list(islice(self, self.arraysize if size is None else size))

    def fetchall(self) -> list[Any]:
        return list(self)

    def close(self) -> None:
        self._rows = iter(())


def _encode(value: Any) -> "node.Value":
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
            return node.Value_Text(text.encode().decode())
        case bytes() | bytearray() | memoryview() as blob:
            return node.Value_Blob(bytes(blob))
    raise sqlite3.ProgrammingError(f"cannot bind a value of {type(value)}")


def _convert(error: object) -> sqlite3.Error:
    message = getattr(error, "value", type(error).__name__)
    if "constraint failed" in message:
        return sqlite3.IntegrityError(message)
    return sqlite3.OperationalError(message)
