# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""The part of libpq that psycopg 3 needs. It runs as `psycopg.pq.pq_ctypes`.

Each call blocks until the server has answered. It has no pipelines and cannot cancel.
"""

import contextlib
import hashlib
import os
import re
import socket
import ssl
import struct
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NoReturn, Self
from urllib.parse import unquote

from psycopg import errors
from psycopg._encodings import pg2pyenc
from psycopg.pq._enums import ConnStatus, ExecStatus, PollingStatus, TransactionStatus
from psycopg.pq.misc import ConninfoOption, PGnotify
from scramp import ScramClient, ScramException  # type: ignore[import-untyped,unused-ignore]

__impl__ = "python"
# psycopg refuses the features of later versions, such as pipelines, by this number.
__build_version__ = 130000

# The options, with their variables and defaults.
OPTIONS = {
    "host": ("PGHOST", None),
    "hostaddr": ("PGHOSTADDR", None),
    "port": ("PGPORT", "5432"),
    "dbname": ("PGDATABASE", None),
    "user": ("PGUSER", None),
    "password": ("PGPASSWORD", None),
    "options": ("PGOPTIONS", None),
    "application_name": ("PGAPPNAME", None),
    "client_encoding": ("PGCLIENTENCODING", None),
    "connect_timeout": ("PGCONNECT_TIMEOUT", None),
    "sslmode": ("PGSSLMODE", "prefer"),
    "sslrootcert": ("PGSSLROOTCERT", None),
    "channel_binding": ("PGCHANNELBINDING", "prefer"),
}
IGNORED_OPTIONS = re.compile(r"keepalives\w*|tcp_user_timeout")
SSL_MODES = {"disable", "allow", "prefer", "require", "verify-ca", "verify-full"}
PAIR = re.compile(
    r"\s*(\w+)\s*=\s*(?:'((?:\\.|[^'\\])*)'|(?!')((?:\\.|[^\s\\])*))\s*", re.DOTALL
)
URL = re.compile(
    r"postgres(?:ql)?://(?:([^:@/]*)(?::([^@/]*))?@)?([^/?]*)/?([^?]*)\??(.*)"
)
PROTOCOL, TLS_REQUEST = 3 << 16, 80877103
TRANSACTIONS = {
    b"I": TransactionStatus.IDLE,
    b"T": TransactionStatus.INTRANS,
    b"E": TransactionStatus.INERROR,
}
PARAMETERS_MAX = 65535

Values = Sequence[Any] | None
Numbers = Sequence[int] | None


def version() -> int:
    return __build_version__


def _unsupported(*_: object) -> NoReturn:
    raise errors.NotSupportedError("Dhow's stand-in for libpq lacks this function")


PGcancel = PGcancelConn = _unsupported


class Conninfo:
    @staticmethod
    def get_defaults() -> list[ConninfoOption]:
        return _describe(_parse("", with_defaults=True))

    @staticmethod
    def parse(conninfo: bytes) -> list[ConninfoOption]:
        return _describe(_parse(conninfo.decode()))


def _describe(values: dict[str, str]) -> list[ConninfoOption]:
    rows = ((name, *OPTIONS[name], values.get(name)) for name in OPTIONS)
    fields: Any = ([text and text.encode() or None for text in row] for row in rows)
    return [ConninfoOption._make([*row, b"", b"", 0]) for row in fields]


def _parse(text: str, *, with_defaults: bool = False) -> dict[str, str]:
    if url := URL.fullmatch(text):
        hosts = [re.split(r":(?=\d*$)", host) + [""] for host in url[3].split(",")]
        values = {"user": url[1] or "", "password": url[2] or "", "dbname": url[4]}
        values["host"] = ",".join(host[0].strip("[]") for host in hosts)
        values["port"] = ",".join(host[1] for host in hosts)
        values |= (pair.partition("=")[::2] for pair in url[5].split("&") if pair)
        values = {name: unquote(value) for name, value in values.items()}
    elif PAIR.sub("", text).strip():
        raise errors.OperationalError("the connection string is invalid")
    else:
        pairs = PAIR.findall(text)
        values = {k: re.sub(r"(?s)\\(.)", r"\1", a or b) for k, a, b in pairs}
    for name in values.keys() - OPTIONS.keys():
        if not IGNORED_OPTIONS.fullmatch(name):
            raise errors.OperationalError(f"the option `{name}` is not supported")
    for name, (variable, default) in OPTIONS.items() if with_defaults else ():
        values[name] = values.get(name) or os.environ.get(variable) or default or ""
    return values


class Escaping:
    """Relies on the checks in `PGconn._set_parameter`."""

    def __init__(self, conn: "PGconn | None" = None) -> None:
        self.conn = conn

    def escape_string(self, data: Any) -> bytes:
        if b"\0" in bytes(data):
            raise errors.DataError("text cannot contain NUL bytes")
        return bytes(data).replace(b"'", b"''")

    def escape_literal(self, data: Any) -> bytes:
        quoted = b"'" + self.escape_string(data) + b"'"
        return b" E" + quoted.replace(b"\\", b"\\\\") if b"\\" in quoted else quoted

    def escape_identifier(self, data: Any) -> bytes:
        return b'"' + bytes(data).replace(b'"', b'""') + b'"'

    def escape_bytea(self, data: Any) -> bytes:
        return b"\\x" + bytes(data).hex().encode()

    def unescape_bytea(self, data: Any) -> bytes:
        text = bytes(data)
        if text.startswith(b"\\x"):
            return bytes.fromhex(text[2:].decode())
        return text.decode("unicode_escape").encode("latin-1")


class PGresult:
    def __init__(self, status: int, columns: Sequence[tuple[Any, ...]] = ()) -> None:
        self.status, self.columns, self.nfields = status, columns, len(columns)
        self.rows: list[list[bytes | None]] = []
        self.fields: dict[int, bytes] = {}
        self.command_status = b""
        self.binary_tuples = 0

    @property
    def ntuples(self) -> int:
        return len(self.rows)

    @property
    def command_tuples(self) -> int | None:
        count = self.command_status.rpartition(b" ")[2]
        return int(count) if count.isdigit() else None

    @property
    def error_message(self) -> bytes:
        parts = ((b"", "M"), (b"DETAIL:  ", "D"), (b"HINT:  ", "H"))
        found = ((label, self.fields.get(ord(code))) for label, code in parts)
        return b"\n".join(label + text for label, text in found if text)

    def get_error_message(self, encoding: str = "utf-8") -> str:
        return self.error_message.decode(encoding, "replace")

    def error_field(self, code: int) -> bytes | None:
        return self.fields.get(code)

    def get_value(self, row: int, column: int) -> bytes | None:
        return self.rows[row][column]

    def clear(self) -> None:
        self.rows = []

    @staticmethod
    def _getter(at: int) -> Callable[["PGresult", int], Any]:
        return lambda self, column: self.columns[column][at] if self.columns else 0

    fname, ftable, ftablecol, ftype, fsize, fmod, fformat = map(_getter, range(7))


class PGconn:
    notice_handler: Callable[[PGresult], None] | None = None
    notify_handler: Callable[[PGnotify], None] | None = None
    nonblocking = pipeline_status = backend_pid = 0
    protocol_version = 3
    needs_password = used_password = ssl_in_use = False
    error_message = b""
    get_cancel = cancel_conn = encrypt_password = trace = _unsupported

    def __init__(self, options: dict[str, str]) -> None:
        self.info = _describe(options)
        self.db = (options["dbname"] or options["user"]).encode()
        self.user, self.password, self.host, self.hostaddr, self.port, self.options = (
            options[name].encode()
            for name in ("user", "password", "host", "hostaddr", "port", "options")
        )
        self.status, self.transaction_status = ConnStatus.BAD, TransactionStatus.UNKNOWN
        self._socket: socket.socket | None = None
        self._received = bytearray()
        self._parameters: dict[bytes, bytes] = {}
        self._notifications: deque[PGnotify] = deque()
        self._results: Iterator[PGresult] = iter(())
        self._is_single_row = self._is_extended = False

    @classmethod
    def connect_start(cls, conninfo: bytes) -> Self:
        options = _parse(conninfo.decode(), with_defaults=True)
        self = cls(options)
        try:
            self._connect(options)
        except (OSError, ValueError, ScramException, errors.Error) as error:
            self.finish()
            self.error_message = (
                f"{options['host']}:{options['port']}: {error}".encode()
            )
        return self

    connect = connect_start

    def connect_poll(self) -> int:
        return PollingStatus.OK

    @property
    def socket(self) -> int:
        if not self._socket:
            raise errors.OperationalError("the connection is lost")
        return self._socket.fileno()

    @property
    def server_version(self) -> int:
        major, minor, *_ = re.findall(
            rb"\d+", self._parameters[b"server_version"] + b".0"
        )
        return int(major) * 10000 + int(minor)

    @property
    def _encoding(self) -> str:
        return pg2pyenc(self._parameters.get(b"client_encoding", b"UTF8"))

    def parameter_status(self, name: bytes) -> bytes | None:
        return self._parameters.get(name)

    def get_error_message(self, encoding: str = "") -> str:
        return self.error_message.decode(errors="replace")

    def finish(self) -> None:
        self.status, self.transaction_status = ConnStatus.BAD, TransactionStatus.UNKNOWN
        if self._socket:
            with self._socket, contextlib.suppress(OSError):
                self._socket.sendall(_message(b"X"))
            self._socket = None

    def send_query(self, command: bytes) -> None:
        self._start(_message(b"Q", _text(command)))

    def send_query_params(
        self,
        command: bytes,
        param_values: Values,
        param_types: Numbers = None,
        param_formats: Numbers = None,
        result_format: int = 0,
    ) -> None:
        execute = _execute(b"", param_values, param_formats, result_format)
        self._start(_prepare(b"", command, param_types), execute, _message(b"S"))

    def send_prepare(
        self, name: bytes, command: bytes, param_types: Numbers = None
    ) -> None:
        self._start(_prepare(name, command, param_types), _message(b"S"))

    def send_query_prepared(
        self,
        name: bytes,
        param_values: Values,
        param_formats: Numbers = None,
        result_format: int = 0,
    ) -> None:
        execute = _execute(name, param_values, param_formats, result_format)
        self._start(execute, _message(b"S"))

    def send_describe_portal(self, name: bytes) -> None:
        self._start(_message(b"D", b"P", _text(name)), _message(b"S"))

    def set_single_row_mode(self) -> None:
        self._is_single_row = True

    def get_result(self) -> PGresult | None:
        return next(self._results, None)

    def is_busy(self) -> int:
        return 0

    flush = is_busy

    def consume_input(self) -> None:
        """psycopg calls this between statements, when the socket is readable."""
        if self.transaction_status != TransactionStatus.ACTIVE:
            self._fill(len(self._received) + 1)
            while self._received:
                self._handle_unrequested(*self._read())

    def notifies(self) -> PGnotify | None:
        return self._notifications.popleft() if self._notifications else None

    def put_copy_data(self, buffer: Any) -> int:
        self._send(_message(b"d", bytes(buffer)))
        return 1

    def put_copy_end(self, error: bytes | None = None) -> int:
        end = _message(b"f", _text(error)) if error else _message(b"c")
        # During a copy, the server has ignored the statement's own Sync.
        self._send(end + _message(b"S") if self._is_extended else end)
        return 1

    def get_copy_data(self, async_: int) -> tuple[int, memoryview]:
        kind, body = self._next()
        if kind == b"d":
            return len(body), memoryview(body)
        self._received[:0] = _message(kind, body)
        return -1, memoryview(b"")

    def _connect(self, options: dict[str, str]) -> None:
        host, mode = options["host"] or options["hostaddr"], options["sslmode"]
        if not host or host[0] in "/@":
            raise ValueError("set the host, because a Pod has no Unix sockets")
        if mode not in SSL_MODES or options["channel_binding"] == "require":
            raise ValueError("`sslmode` is invalid, or `channel_binding` is `require`")
        address = options["hostaddr"] or host, int(options["port"])
        timeout = max(float(options["connect_timeout"] or 0), 0) or None
        self._socket = socket.create_connection(address, timeout)
        if mode not in ("disable", "allow"):
            self._send(_message(b"", struct.pack("!I", TLS_REQUEST)))
            if self._socket.recv(1) == b"S":
                ca = options["sslrootcert"]
                context = ssl.create_default_context(
                    cafile=None if ca == "system" else ca
                )
                self._socket = context.wrap_socket(self._socket, server_hostname=host)
                self.ssl_in_use = True
            elif mode != "prefer":
                raise ValueError("the server does not support TLS")
        names = ("user", "options", "application_name", "client_encoding")
        fields = {name.encode(): options[name].encode() for name in names}
        fields[b"database"] = self.db
        pairs = (_text(name) + _text(value) for name, value in fields.items() if value)
        self._send(_message(b"", struct.pack("!I", PROTOCOL), *pairs, b"\0"))
        self._log_in()
        self._socket.settimeout(None)
        self.status, self.transaction_status = ConnStatus.OK, TransactionStatus.IDLE

    def _log_in(self) -> None:
        scram: Any = None
        while (message := self._next())[0] != b"Z":
            kind, body = message
            if kind == b"E":
                raise ValueError(_failure(body).get_error_message())
            step, data = int.from_bytes(body[:4]), body[4:]
            if kind == b"K":
                self.backend_pid = step
            elif step == 3:
                self._send(_message(b"p", _text(self.password)))
            elif step == 5:
                inner = hashlib.md5(self.password + self.user).hexdigest().encode()
                outer = hashlib.md5(inner + data).hexdigest().encode()
                self._send(_message(b"p", b"md5", _text(outer)))
            elif step == 10:
                scram = ScramClient(["SCRAM-SHA-256"], "user", self.password.decode())
                first = scram.get_client_first().encode()
                self._send(_message(b"p", b"SCRAM-SHA-256\0", _value(first)))
            elif step == 11 and scram:
                scram.set_server_first(data.decode())
                self._send(_message(b"p", scram.get_client_final().encode()))
            elif step == 12 and scram:
                scram.set_server_final(data.decode())
                scram = None
            elif step != 0 or scram:
                raise ValueError(f"unexpected authentication request {step}")

    def _start(self, *messages: bytes) -> None:
        if self.transaction_status == TransactionStatus.ACTIVE:
            raise errors.OperationalError("another command is already in progress")
        self._send(b"".join(messages))
        self.transaction_status = TransactionStatus.ACTIVE
        self._is_single_row, self._is_extended = False, len(messages) > 1
        self._results = self._collect()

    def _collect(self) -> Iterator[PGresult]:
        """Yields a result for each statement, and one for a request without any."""
        result, has_ended = PGresult(ExecStatus.COMMAND_OK), False
        while (message := self._next())[0] != b"Z":
            kind, body = message
            if kind == b"T":
                result = PGresult(ExecStatus.TUPLES_OK, _columns(body))
            elif kind == b"D" and self._is_single_row:
                single = PGresult(ExecStatus.SINGLE_TUPLE, result.columns)
                single.rows.append(_row(body))
                yield single
            elif kind == b"D":
                result.rows.append(_row(body))
            elif kind in b"GH":
                copy = PGresult(
                    ExecStatus.COPY_IN if kind == b"G" else ExecStatus.COPY_OUT
                )
                copy.binary_tuples, copy.nfields = struct.unpack_from("!BH", body)
                yield copy
            elif kind in b"CEI":
                if kind == b"C":
                    result.command_status = body[:-1]
                else:
                    result = (
                        _failure(body) if body else PGresult(ExecStatus.EMPTY_QUERY)
                    )
                yield result
                result, has_ended = PGresult(ExecStatus.COMMAND_OK), True
        self.transaction_status = TRANSACTIONS[message[1]]
        if not has_ended:
            result.status = ExecStatus.COMMAND_OK
            yield result

    def _next(self) -> tuple[bytes, bytes]:
        while (message := self._read())[0] in b"ANS":
            self._handle_unrequested(*message)
        return message

    def _handle_unrequested(self, kind: bytes, body: bytes) -> None:
        if kind == b"S":
            self._set_parameter(*body.split(b"\0")[:2])
        elif kind == b"A":
            channel, payload, _ = body[4:].split(b"\0")
            self._notifications.append(
                PGnotify(channel, int.from_bytes(body[:4]), payload)
            )
        elif self.notice_handler:
            self.notice_handler(_failure(body))

    def _set_parameter(self, name: bytes, value: bytes) -> None:
        self._parameters[name] = value
        # In these cases, a quoted value could end its own quotes.
        if (name, value) == (b"standard_conforming_strings", b"off") or (
            name == b"client_encoding"
            and re.search(rb"JIS|BIG5|GB|UHC|JOHAB", value.removeprefix(b"EUC_JIS"))
        ):
            self._fail(f"`{name.decode()}` must not be `{value.decode()}`")

    def _read(self) -> tuple[bytes, bytes]:
        self._fill(5)
        end = 1 + int.from_bytes(self._received[1:5])
        self._fill(end)
        kind, body = bytes(self._received[:1]), bytes(self._received[5:end])
        del self._received[:end]
        return kind, body

    def _fill(self, size: int) -> None:
        try:
            while len(self._received) < size:
                data = self._socket and self._socket.recv(65536)
                self._received += data or self._fail("the server closed the connection")
        except OSError as error:
            self._fail(error)

    def _send(self, data: bytes) -> None:
        try:
            (self._socket or self._fail("the connection is closed")).sendall(data)
        except OSError as error:
            self._fail(error)

    def _fail(self, reason: object) -> NoReturn:
        self.finish()
        raise errors.OperationalError(str(reason))


def _message(kind: bytes, *parts: bytes) -> bytes:
    body = b"".join(parts)
    return kind + struct.pack("!I", len(body) + 4) + body


def _text(data: bytes) -> bytes:
    if b"\0" in data:
        raise errors.DataError("text cannot contain NUL bytes")
    return bytes(data) + b"\0"


def _value(data: Any) -> bytes:
    return b"\xff" * 4 if data is None else len(bytes(data)).to_bytes(4) + bytes(data)


def _numbers(layout: str, numbers: Numbers) -> bytes:
    count = len(numbers or ())
    return struct.pack(f"!H{count}{layout}", count, *numbers or ())


def _prepare(name: bytes, command: bytes, types: Numbers) -> bytes:
    if len(types or ()) > PARAMETERS_MAX:
        raise errors.OperationalError(f"more than {PARAMETERS_MAX} parameters")
    return _message(b"P", _text(name), _text(command), _numbers("I", types))


def _execute(
    name: bytes, values: Values, formats: Numbers, result_format: int
) -> bytes:
    if len(values or ()) > PARAMETERS_MAX:
        raise errors.OperationalError(f"more than {PARAMETERS_MAX} parameters")
    parameters = len(values or ()).to_bytes(2) + b"".join(map(_value, values or ()))
    parts = (
        _text(name),
        _numbers("H", formats),
        parameters,
        _numbers("H", [result_format]),
    )
    bind = _message(b"B", b"\0", *parts)
    return bind + _message(b"D", b"P\0") + _message(b"E", bytes(5))


def _columns(body: bytes) -> list[tuple[Any, ...]]:
    found = re.findall(rb"(?s)([^\0]*)\0(.{18})", body[2:])
    return [(name, *struct.unpack("!IhIhih", rest)) for name, rest in found]


def _row(body: bytes) -> list[bytes | None]:
    values: list[bytes | None] = []
    at = 2
    while at < len(body):
        size = int.from_bytes(body[at : at + 4], signed=True)
        start, at = at + 4, at + 4 + max(size, 0)
        values.append(None if size < 0 else body[start:at])
    return values


def _failure(body: bytes) -> PGresult:
    result = PGresult(ExecStatus.FATAL_ERROR)
    result.fields = {field[0]: field[1:] for field in body.split(b"\0") if field}
    return result
