# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""TLS for asyncio's connections.

wasi:tls cannot work on buffers, as asyncio expects. So the socket is encrypted in place,
below an ordinary transport.
"""

import asyncio
from typing import Any

from . import sockets, ssl
from .loop import Loop

# asyncio's default.
HANDSHAKE_SECONDS = 60
# How often `start_tls` looks whether the plain text has been sent.
FLUSH_SECONDS = 0.01

_connect = Loop._create_connection_transport  # type: ignore[attr-defined]


def install() -> None:
    methods = {
        "_create_connection_transport": _create_connection_transport,
        "_make_ssl_transport": _make_ssl_transport,
        "start_tls": _start_tls,
    }
    for name, method in methods.items():
        setattr(Loop, name, method)


async def _create_connection_transport(
    loop: Loop,
    sock: Any,
    factory: Any,
    context: Any,
    name: str | None,
    server_side: bool = False,
    **options: Any,
) -> Any:
    if context:
        context = ssl.create_default_context() if context is True else context
        try:
            await _shake_hands(loop, sock, context, name, server_side, **options)
        except BaseException:
            sock.close()
            raise
    return await _connect(loop, sock, factory, context, name, server_side, **options)


def _make_ssl_transport(
    loop: Any,
    sock: Any,
    protocol: Any,
    context: Any,
    waiter: Any = None,
    *,
    server_side: bool = False,
    server_hostname: str | None = None,
    **_: object,
) -> Any:
    if server_side:
        ssl.refuse("servers")
    transport = loop._make_socket_transport(sock, protocol, waiter)
    _mark(transport, context, server_hostname)
    return transport


async def _start_tls(
    loop: Loop,
    transport: Any,
    protocol: Any,
    sslcontext: Any,
    *,
    server_side: bool = False,
    server_hostname: str | None = None,
    **options: Any,
) -> Any:
    transport.pause_reading()
    try:
        while transport.get_write_buffer_size():
            await asyncio.sleep(FLUSH_SECONDS)
        sock = transport.get_extra_info("socket")
        await _shake_hands(
            loop, sock, sslcontext, server_hostname, server_side, **options
        )
    except BaseException:
        transport.close()
        raise
    _mark(transport, sslcontext, server_hostname)
    transport.set_protocol(protocol)
    transport.resume_reading()
    return transport


async def _shake_hands(
    loop: Any,
    sock: Any,
    context: ssl.SSLContext,
    name: str | None,
    server_side: bool,
    ssl_handshake_timeout: float | None = None,
    **_: object,
) -> None:
    if server_side:
        ssl.refuse("servers")
    descriptor = sock.fileno()
    seconds = ssl_handshake_timeout or HANDSHAKE_SECONDS
    is_writable = asyncio.Event()
    loop._add_writer(descriptor, is_writable.set)
    try:
        async with asyncio.timeout(seconds):
            await is_writable.wait()
            context.begin_handshake(descriptor, name, None)
            while not sockets.connections[descriptor].is_settled():
                is_writable.clear()
                await is_writable.wait()
    except TimeoutError:
        raise ConnectionAbortedError(
            f"SSL handshake is taking longer than {seconds} seconds: aborting the connection"
        ) from None
    finally:
        loop._remove_writer(descriptor)
    context.finish_handshake(descriptor, name, None)
    sockets.connections[descriptor].allows_truncation = True


def _mark(transport: Any, context: ssl.SSLContext, name: str | None) -> None:
    description = ssl.SSLObject(context, name)
    extra = transport._extra
    extra.update(sslcontext=context, ssl_object=description)
    # A missing certificate could make a program skip its own check of the server.
    transport.get_extra_info = lambda name, default=None: (
        description.getpeercert() if name == "peercert" else extra.get(name, default)
    )
    transport.can_write_eof = lambda: False
