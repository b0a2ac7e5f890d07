# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""The client side of the `ssl` module, over wasi:tls.

The node always verifies the certificate and its name, with its own CAs or those in
SSL_CERT_FILE. A request for fewer checks changes nothing, and a request for a check that
the node cannot make raises SSLError.
"""

import enum
import os
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NoReturn

from wit_world.imports import environment

from . import sockets

# urllib3 leaves the check of the host name to this module only if it sees this prefix.
OPENSSL_VERSION = "OpenSSL API over wasi:tls"
OPENSSL_VERSION_INFO, OPENSSL_VERSION_NUMBER = (3, 0, 0, 0, 0), 0x30000000
HAS_SNI = HAS_NEVER_CHECK_COMMON_NAME = HAS_TLSv1_2 = HAS_TLSv1_3 = True
HAS_ALPN = HAS_NPN = False
PROTOCOL_TLS = PROTOCOL_SSLv23 = 2
PROTOCOL_TLS_CLIENT, PROTOCOL_TLS_SERVER = 16, 17
OP_ALL = OP_NO_SSLv2 = 0
OP_NO_TICKET, OP_NO_COMPRESSION, OP_NO_RENEGOTIATION = 1 << 14, 1 << 17, 1 << 30
OP_NO_SSLv3, OP_NO_TLSv1, OP_NO_TLSv1_1 = 1 << 25, 1 << 26, 1 << 28
OP_NO_TLSv1_2, OP_NO_TLSv1_3 = 1 << 27, 1 << 29
ON_BUFFERS = "TLS on buffers, which AnyIO's streams use"
CA_HINT = "for a private CA, mount its PEM file and set SSL_CERT_FILE in the Pod"


class VerifyMode(enum.IntEnum):
    CERT_NONE = 0
    CERT_OPTIONAL = 1
    CERT_REQUIRED = 2


class VerifyFlags(enum.IntFlag):
    VERIFY_DEFAULT = 0
    VERIFY_CRL_CHECK_LEAF = 0x4
    VERIFY_CRL_CHECK_CHAIN = 0xC
    VERIFY_X509_STRICT = 0x20
    VERIFY_X509_TRUSTED_FIRST = 0x8000
    VERIFY_X509_PARTIAL_CHAIN = 0x80000


globals().update(VerifyMode.__members__, **VerifyFlags.__members__)


class TLSVersion(enum.IntEnum):
    MINIMUM_SUPPORTED = -2
    MAXIMUM_SUPPORTED = -1
    TLSv1 = 0x301
    TLSv1_1 = 0x302
    TLSv1_2 = 0x303
    TLSv1_3 = 0x304


class Purpose(enum.Enum):
    SERVER_AUTH = enum.auto()
    CLIENT_AUTH = enum.auto()


class SSLError(OSError): ...


class SSLCertVerificationError(SSLError, ValueError): ...


class SSLEOFError(SSLError): ...


class SSLSyscallError(SSLError): ...


class SSLWantReadError(SSLError): ...


class SSLWantWriteError(SSLError): ...


class SSLZeroReturnError(SSLError): ...


CertificateError = SSLCertVerificationError


class MemoryBIO:
    def __init__(self) -> None:
        refuse(ON_BUFFERS)


class SSLObject:
    """Describes a connection of asyncio."""

    server_side = False

    def __init__(self, context: "SSLContext", server_hostname: str | None) -> None:
        self.context = context
        self.server_hostname = server_hostname

    def selected_alpn_protocol(self) -> None:
        return None

    def getpeercert(self, binary_form: bool = False) -> NoReturn:
        refuse("reading or pinning the server's certificate")

    def cipher(self) -> NoReturn:
        refuse("reading the cipher")


class SSLContext:
    hostname_checks_common_name = False
    post_handshake_auth = None
    minimum_version = TLSVersion.TLSv1_2
    maximum_version = TLSVersion.MAXIMUM_SUPPORTED
    options = OP_ALL
    verify_flags = VerifyFlags.VERIFY_DEFAULT

    def __init__(self, protocol: int = PROTOCOL_TLS) -> None:
        if protocol not in (PROTOCOL_TLS, PROTOCOL_TLS_CLIENT):
            refuse("servers, or a choice of the version")
        self.protocol = protocol
        self.check_hostname = protocol == PROTOCOL_TLS_CLIENT
        self.verify_mode = VerifyMode(2 if self.check_hostname else 0)
        self._trusts_defaults = False
        self._authorities: set[bytes] = set()

    def load_default_certs(self, purpose: Purpose = Purpose.SERVER_AUTH) -> None:
        self._trusts_defaults = True

    set_default_verify_paths = load_default_certs

    def load_verify_locations(
        self, cafile: Any = None, capath: Any = None, cadata: Any = None
    ) -> None:
        if capath or (cadata and not isinstance(cadata, str)):
            refuse(f"CAs in a directory or in DER; {CA_HINT}")
        if cadata:
            self._authorities.add(cadata.encode().strip())
        if cafile and os.fsdecode(cafile).endswith("/certifi/cacert.pem"):
            self._trusts_defaults = True
        elif cafile:
            self._authorities.add(Path(os.fsdecode(cafile)).read_bytes().strip())

    def load_cert_chain(self, *_: object, **__: object) -> NoReturn:
        refuse("client certificates")

    def set_ciphers(self, _: str) -> NoReturn:
        refuse("a choice of ciphers")

    def set_alpn_protocols(self, _: list[str]) -> None:
        """Offers none. The caller sees what it would with a server that lacks ALPN."""

    def wrap_bio(self, *_: object, **__: object) -> NoReturn:
        refuse(ON_BUFFERS)

    def wrap_socket(
        self,
        sock: sockets.Socket,
        server_side: bool = False,
        do_handshake_on_connect: bool = True,
        suppress_ragged_eofs: bool = True,
        server_hostname: str | bytes | None = None,
        session: object = None,
    ) -> "SSLSocket":
        if server_side or sock.is_bound:
            refuse("servers, or sockets with a source address")
        secure = SSLSocket(sock.family, sock.type)
        secure.settimeout(sock.gettimeout())
        secure.context, secure.server_hostname = self, server_hostname
        secure._options = sock._options
        secure._limits = sock._limits
        secure.suppress_ragged_eofs = suppress_ragged_eofs
        connection = sockets.connections.pop(sock.fileno(), None)
        sock.close()
        if connection:
            sockets.connections[secure.fileno()] = connection
            secure.do_handshake()
        return secure

    def encrypt(
        self, descriptor: int, name: str | bytes | None, timeout: float | None
    ) -> None:
        """Starts TLS on a connected socket, in place."""
        self.begin_handshake(descriptor, name, timeout)
        self.finish_handshake(descriptor, name, timeout)

    def begin_handshake(
        self, descriptor: int, name: str | bytes | None, timeout: float | None
    ) -> None:
        """The socket becomes writable again when the handshake has ended."""
        self._check_options()
        if not name or descriptor not in sockets.connections:
            refuse("connections without `server_hostname`, or with a source address")
        host = (name if isinstance(name, bytes) else name.encode("idna")).decode()
        sockets.connections[descriptor].begin_tls(host, timeout or None)

    def finish_handshake(
        self, descriptor: int, name: str | bytes | None, timeout: float | None
    ) -> None:
        reason = sockets.connections[descriptor].finish_tls(timeout or None)
        if reason is None:
            return
        host = os.fsdecode(name or "")
        if "certificate" in reason.lower():
            raise SSLCertVerificationError(
                f"certificate verify failed for {host}: {reason}. "
                f"Verification cannot be turned off; {CA_HINT}"
            )
        raise SSLError(f"the TLS handshake with {host} failed: {reason}")

    def _check_options(self) -> None:
        newest = (TLSVersion.TLSv1_3, TLSVersion.MAXIMUM_SUPPORTED)
        if (
            self.minimum_version in newest
            or self.maximum_version not in newest
            or self.options & (OP_NO_TLSv1_2 | OP_NO_TLSv1_3)
        ):
            refuse("a choice between TLS 1.2 and 1.3")
        if self.verify_flags & VerifyFlags.VERIFY_CRL_CHECK_CHAIN:
            refuse("revocation lists")
        if self.verify_mode or self.check_hostname:
            path = get_default_verify_paths().cafile
            if not self._trusts_defaults and not (
                path and Path(path).read_bytes().strip() in self._authorities
            ):
                refuse(f"other CAs for one connection; {CA_HINT}")


class SSLSocket(sockets.Socket):
    context: SSLContext
    server_hostname: str | bytes | None
    suppress_ragged_eofs: bool
    _sslobj = None
    _is_encrypted = False

    def connect(self, address: Any) -> None:
        if self.gettimeout() == 0:
            refuse("connecting without blocking")
        super().connect(address)
        self.do_handshake()

    def bind(self, address: Any) -> NoReturn:
        refuse("servers, or sockets with a source address")

    def do_handshake(self) -> None:
        if self._is_encrypted:
            return
        try:
            self.context.encrypt(self.fileno(), self.server_hostname, self.gettimeout())
        except BaseException:
            self._real_close()
            raise
        self._is_encrypted = True
        sockets.connections[self.fileno()].allows_truncation = self.suppress_ragged_eofs

    def read(self, size: int = 1024) -> bytes:
        return self.recv(size)

    def write(self, data: bytes) -> int:
        return self.send(data)

    def pending(self) -> int:
        connection = self._connection()
        return len(connection.received) if connection else 0

    selected_alpn_protocol = SSLObject.selected_alpn_protocol
    getpeercert = SSLObject.getpeercert
    cipher = SSLObject.cipher


def create_default_context(
    purpose: Purpose = Purpose.SERVER_AUTH, **locations: Any
) -> SSLContext:
    is_client = purpose == Purpose.SERVER_AUTH
    context = SSLContext(PROTOCOL_TLS_CLIENT if is_client else PROTOCOL_TLS_SERVER)
    context.load_verify_locations(**locations)
    if not any(locations.values()):
        context.load_default_certs()
    return context


def get_default_verify_paths() -> SimpleNamespace:
    # The node does not see changes to `os.environ`.
    path = dict(environment.get_environment()).get("SSL_CERT_FILE")
    return SimpleNamespace(cafile=path, capath=None)


_create_default_https_context = create_default_context
_create_unverified_context = _create_stdlib_context = create_default_context


def install() -> None:
    sockets.install()
    sys.modules["ssl"] = sys.modules[__name__]


def refuse(what: str) -> NoReturn:
    raise SSLError(f"wasi:tls does not support {what}")
