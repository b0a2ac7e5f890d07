# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""A `sqlite3.Connection` whose statements run on the node's SQLite.

That one has full-text search and R-trees, but cannot call Python. The base class has the
same file open, and serves the queries that do.
"""

import functools
import re
import sqlite3
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from typing import Any, NoReturn, Self

from componentize_py_types import Err
from wit_world.imports import database as node

from . import database_files
from .sql_text import CACHED_MAX, CHANGES, LOCAL_TIME, TOKEN, Statement, analyze

# The arguments of `connect` after the name.
OPTIONS = ("timeout", "detect_types", "isolation_level")
# By SQLite's primary result code.
ERRORS = {
    2: sqlite3.InternalError,
    11: sqlite3.DatabaseError,
    12: sqlite3.InternalError,
    18: sqlite3.DataError,
    19: sqlite3.IntegrityError,
    20: sqlite3.IntegrityError,
    21: sqlite3.InterfaceError,
    25: sqlite3.InterfaceError,
    26: sqlite3.DatabaseError,
}
# Half a year, and a query for the node's offsets from UTC at two times.
SEASON_SECONDS = 182 * 86400
OFFSETS = """SELECT unixepoch(?1, 'unixepoch', 'localtime') - ?1,
    unixepoch(?2, 'unixepoch', 'localtime') - ?2"""
# The parts of the schema that may compute a local time for other statements.
SCHEMA = """SELECT type, tbl_name, sql FROM sqlite_schema WHERE sql NOTNULL AND EXISTS (
    SELECT * FROM sqlite_schema WHERE sql LIKE '%''localtime''%' OR sql LIKE '%''utc''%')"""
# The words of the statements that read the schema or lock the file in any case.
LOCKING = {"alter", "create", "drop", "exclusive", "from", "into", "update"}
QUERIES = ("SELECT", "VALUES", "WITH")
LEGACY = -1
WHY = "this database has full-text search or R-trees, and so uses the node's SQLite"

_Base: Any = sqlite3.Connection


@functools.cache
def extend(factory: type, ours: type) -> Any:
    """Puts our class between a program's own class and the one in `sqlite3`."""
    if issubclass(ours, factory):
        return ours
    return type(factory.__name__, (factory, ours), {})


class Connection(_Base):  # type: ignore[misc]
    _database: node.Connection | None = None
    _autocommit = LEGACY
    # The names whose change, and those whose mention, needs the program's time zone.
    _zoned: tuple[set[str], set[str]] | None = None

    def __init__(self, database: Any, *args: Any, **options: Any) -> None:
        autocommit = options.pop("autocommit", LEGACY)
        super().__init__(database, *args, **options)
        options.update(zip(OPTIONS, args, strict=False))
        self._detect_types: int = options.get("detect_types", 0)
        self._in_python: set[str] = set()
        self._is_node_zone: dict[object, bool] = {}
        own = sqlite3.Cursor(self)
        own.execute("PRAGMA query_only = ON")
        self._path: str = own.execute("PRAGMA database_list").fetchall()[0][2]
        try:
            self._database = node.Connection.open(database_files.name_of(self._path))
        except Err as error:
            raise _convert(error.value) from None
        milliseconds = int(min(options.get("timeout", 5) * 1000, 2**31 - 1))
        self._run(f"PRAGMA busy_timeout = {milliseconds}")
        if re.match(r"file:.*[?&](mode=ro|immutable=1)\b", str(database)):
            self._run("PRAGMA query_only = ON")
        self.autocommit = autocommit

    def __setattr__(self, name: str, value: Any) -> None:
        super().__setattr__(name, value)
        if name == "isolation_level" and value is None:
            self.commit()

    @property
    def autocommit(self) -> int:
        return self._autocommit

    @autocommit.setter
    def autocommit(self, value: int) -> None:
        if value not in (True, False, LEGACY):
            raise ValueError("autocommit must be True, False, or the legacy mode")
        self._autocommit = value
        if value != LEGACY and self.in_transaction == value:
            self._run("COMMIT" if value else "BEGIN")

    @property
    def in_transaction(self) -> bool:
        return self._open().in_transaction()

    @property
    def total_changes(self) -> Any:
        return _decode(self._run("SELECT total_changes()").rows[0][0])

    def __exit__(self, kind: object, *_: object) -> None:
        try:
            if kind is None:
                return self.commit()
        except sqlite3.Error:
            self.rollback()
            raise
        self.rollback()

    def cursor(self, factory: type = sqlite3.Cursor) -> Any:
        return super().cursor(extend(factory, Cursor))

    def execute(self, sql: str, parameters: Any = (), /) -> Any:
        return Connection.cursor(self).execute(sql, parameters)

    def executemany(self, sql: str, rows: Iterable[Any], /) -> Any:
        return Connection.cursor(self).executemany(sql, rows)

    def executescript(self, script: str, /) -> Any:
        return Connection.cursor(self).executescript(script)

    def commit(self) -> None:
        self._end("COMMIT")

    def rollback(self) -> None:
        self._end("ROLLBACK")

    def close(self) -> None:
        super().close()
        self._release()

    def __del__(self) -> None:
        self._release()
        super().__del__()

    def create_function(self, name: str, *args: Any, **options: Any) -> None:
        super().create_function(name, *args, **options)
        self._in_python.add(name.lower())

    def create_aggregate(self, name: str, *args: Any, **options: Any) -> None:
        super().create_aggregate(name, *args, **options)
        self._in_python.add(name.lower())

    def create_window_function(self, name: str, *args: Any) -> None:
        super().create_window_function(name, *args)
        self._in_python.add(name.lower())

    def create_collation(self, name: str, *args: Any) -> None:
        super().create_collation(name, *args)
        self._in_python.add(name.lower())

    def backup(self, target: Any, *, name: str = "main", **options: Any) -> None:
        self._require_committed(name, "make a backup")
        if isinstance(target, Connection) and target.in_transaction:
            raise sqlite3.OperationalError("destination database is in use")
        super().backup(target, **options)

    def serialize(self, *, name: str = "main") -> Any:
        self._require_committed(name, "serialize it")
        return super().serialize()

    def _refuse(self, *_: object, **__: object) -> NoReturn:
        raise sqlite3.NotSupportedError(f"{WHY}, which does not support this call")

    blobopen = deserialize = getconfig = interrupt = setconfig = setlimit = _refuse
    set_authorizer = set_progress_handler = set_trace_callback = _refuse

    def _needs_python(self, statement: Statement, values: Sequence[Any]) -> set[str]:
        given = (values[at] for at in statement.modifiers if 0 <= at < len(values))
        modifiers = {f"'{it.lower()}'" for it in given if isinstance(it, str)}
        zoned = (statement.called | modifiers) & LOCAL_TIME
        if self._has_same_zone():
            zoned.clear()
        elif statement.words & LOCKING:
            changed, mentioned = self._zoned_names()
            is_change = any(verb.lower() in statement.words for verb in CHANGES)
            names = changed if is_change else mentioned
            if statement.verb in (*CHANGES, *QUERIES) and statement.words & names:
                zoned.add("'localtime'")
        return zoned | (statement.called & self._in_python)

    def _has_same_zone(self) -> bool:
        zone = time.timezone, time.altzone, time.tzname
        if zone not in self._is_node_zone:
            now = int(time.time())
            times = [now, now + SEASON_SECONDS]
            ours = [time.localtime(it).tm_gmtoff for it in times]
            offsets = map(_decode, self._run(OFFSETS, times).rows[0])
            self._is_node_zone[zone] = [*offsets] == ours
        return self._is_node_zone[zone]

    def _read_schema(self) -> list[Any]:
        """Leaves no lock. A transaction would keep one, and could then not wait to write."""
        if not self.in_transaction:
            return [[*map(_decode, row)] for row in self._run(SCHEMA).rows]
        factory: Any = self.text_factory
        self.text_factory: Any = str
        try:
            return sqlite3.Cursor(self).execute(SCHEMA).fetchall()
        finally:
            self.text_factory = factory

    def _zoned_names(self) -> tuple[set[str], set[str]]:
        """Follows default values, triggers and views. It reads the schema only once."""
        if self._zoned is None:
            rows = self._read_schema()
            parts = [(kind, name.lower(), analyze(sql)) for kind, name, sql in rows]
            names: set[str] = set()
            while more := {
                name
                for kind, name, part in parts
                if name not in names
                and (
                    part.called & LOCAL_TIME or (kind != "table" and part.words & names)
                )
            }:
                names |= more
            views = {name for kind, name, _ in parts if kind == "view"}
            self._zoned = names, names & views
        return self._zoned

    def _require_committed(self, name: str, action: str) -> None:
        """The base class sees neither a transaction nor other databases."""
        if self.in_transaction or name != "main":
            raise sqlite3.NotSupportedError(
                f"{WHY}, which can {action} only for `main`, outside a transaction"
            )

    def _release(self) -> None:
        if self._database:
            self._database.__exit__(None, None, None)
            self._database = None
            database_files.remove_if_temporary(self._path)

    def _end(self, sql: str) -> None:
        if self.in_transaction and self._autocommit != 1:
            self._run(sql)
        if self._autocommit == 0:
            self._run("BEGIN")

    def _open(self) -> node.Connection:
        if self._database is None:
            raise sqlite3.ProgrammingError("Cannot operate on a closed database.")
        return self._database

    def _run(self, sql: str, values: Iterable[Any] = ()) -> node.Outcome:
        # Text that is not valid Unicode would trap in the call.
        sql.encode()
        try:
            return self._open().execute(sql, [_encode(value) for value in values])
        except Err as error:
            raise _convert(error.value) from None


_BaseCursor: Any = sqlite3.Cursor


class Cursor(_BaseCursor):  # type: ignore[misc]
    description: tuple[Any, ...] | None = None
    lastrowid: int | None = None
    rowcount = -1
    _rows: Iterator[tuple[Any, ...]] = iter(())

    def __next__(self) -> Any:
        self._require_open()
        row = next(self._rows)
        factory = self.row_factory
        if isinstance(factory, type) and issubclass(factory, sqlite3.Row):
            return factory(_describing(self.description), row)
        return factory(self, row) if factory else row

    def execute(self, sql: str, parameters: Any = (), /) -> Self:
        self._require_open()
        connection = self.connection
        self.description = None
        self.rowcount = -1
        self._rows = iter(())
        statement = _analyze_one(sql)
        verb = statement.verb
        values = _bind(statement, parameters)
        if not verb:
            return self
        if in_python := connection._needs_python(statement, values):
            return self._query_in_python(verb, min(in_python), sql, parameters)
        level = connection.isolation_level if connection.autocommit == LEGACY else None
        if verb in CHANGES and level is not None and not connection.in_transaction:
            connection._run(f"BEGIN {level}")
        outcome = connection._run(sql, values)
        self.rowcount = outcome.changes if verb in CHANGES else -1
        self.lastrowid = outcome.last_insert_rowid
        if outcome.columns:
            self._take(outcome)
        return self

    def executemany(self, sql: str, rows: Iterable[Any], /) -> Self:
        self._require_open()
        if analyze(sql).verb in ("SELECT", "VALUES"):
            raise sqlite3.ProgrammingError(
                "executemany() can only execute DML statements."
            )
        last = self.lastrowid
        counts = [Cursor.execute(self, sql, row).rowcount for row in rows]
        self.rowcount = -1 if -1 in counts else sum(counts)
        self.lastrowid = last
        return self

    def executescript(self, script: str, /) -> Self:
        self._require_open()
        connection = self.connection
        if connection.autocommit == LEGACY:
            Connection.commit(connection)
        for statement in _split(script):
            if in_python := connection._needs_python(analyze(statement), ()):
                _refuse_call(min(in_python))
            connection._run(statement)
        return self

    def fetchone(self) -> Any:
        with suppress(StopIteration):
            return Cursor.__next__(self)

    def fetchmany(self, size: int | None = None) -> list[Any]:
        return list(islice(self, self.arraysize if size is None else size))

    def fetchall(self) -> list[Any]:
        return list(self)

    def _require_open(self) -> None:
        _BaseCursor.fetchone(self)

    def _query_in_python(self, verb: str, name: str, sql: str, parameters: Any) -> Self:
        if verb not in QUERIES or self.connection.in_transaction:
            _refuse_call(name)
        own = sqlite3.Cursor(self.connection).execute(sql, parameters)
        self._rows = iter(own.fetchall())
        self.description = own.description
        return self

    def _take(self, outcome: node.Outcome) -> None:
        detect = self.connection._detect_types
        text = self.connection.text_factory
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

        def convert(cell: node.Value, converter: Any) -> Any:
            value = _decode(cell)
            if converter and value is not None:
                raw = value if type(value) is bytes else str(value).encode()
                return converter(raw) if raw else None
            is_custom = text is not str and type(value) is str
            return text(value.encode()) if is_custom else value

        self.description = tuple((name, *[None] * 6) for name in names)
        self._rows = (tuple(map(convert, row, converters)) for row in outcome.rows)


def _refuse_call(name: str) -> NoReturn:
    raise sqlite3.NotSupportedError(
        f"{WHY}. So only a query outside a transaction can use `{name}`, which needs Python"
    )


@functools.lru_cache(CACHED_MAX)
def _describing(description: tuple[Any, ...]) -> Any:
    """Returns a real cursor with these columns, from which `sqlite3.Row` takes its keys."""
    names = (column[0].replace('"', '""') for column in description)
    columns = ", ".join(f'0 AS "{name}"' for name in names)
    return database_files.scratch().execute(f"SELECT {columns} WHERE 0")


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
def _analyze_one(sql: str) -> Statement:
    # The node would ignore the statements after the first.
    if ";" in sql and len(list(_split(sql))) > 1:
        raise sqlite3.ProgrammingError("You can only execute one statement at a time.")
    return analyze(sql)


def _bind(statement: Statement, given: Any) -> list[Any]:
    """Returns the values in the order of the parameters."""
    count = statement.parameter_count
    if isinstance(given, dict):
        names = [statement.parameters.get(at, "?")[1:] for at in range(count)]
        try:
            return [given[name] for name in names]
        except LookupError as error:
            problem = f"no value for the binding parameter {error}"
            raise sqlite3.ProgrammingError(problem) from None
    if not hasattr(given, "__getitem__"):
        raise sqlite3.ProgrammingError("parameters are of unsupported type")
    if len(given) != count:
        raise sqlite3.ProgrammingError(
            "Incorrect number of bindings supplied. The current statement uses "
            f"{count}, and there are {len(given)} supplied."
        )
    if named := [it for it in statement.parameters.values() if it[0] != "?"]:
        raise sqlite3.ProgrammingError(f"the named parameter {named[0]} needs a dict")
    return [given[at] for at in range(count)]


def _encode(value: Any) -> node.Value:
    match sqlite3.adapt(value, sqlite3.PrepareProtocol, value):
        case None:
            return node.Value_Null()
        case int(number):
            if not -(2**63) <= number < 2**63:
                raise OverflowError("Python int too large to convert to SQLite INTEGER")
            return node.Value_Integer(int(number))
        case float(real):
            return node.Value_Real(real)
        case str(text):
            return node.Value_Text(str.encode(text).decode())
        case bytes() | bytearray() | memoryview() as blob:
            return node.Value_Blob(bytes(blob))
    raise sqlite3.ProgrammingError(f"cannot bind a value of {type(value)}")


def _decode(cell: node.Value) -> Any:
    return getattr(cell, "value", None)


def _convert(error: node.Error) -> sqlite3.Error:
    converted = ERRORS.get(error.code & 0xFF, sqlite3.OperationalError)(error.message)
    converted.sqlite_errorcode = error.code
    converted.sqlite_errorname = database_files.ERROR_NAMES.get(error.code, "unknown")
    return converted
