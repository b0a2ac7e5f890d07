# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Adjusts libraries as they are imported."""

import contextvars
import importlib
import os
from collections.abc import Callable
from typing import Any

from . import files

CODECS = ["ascii", "idna", "latin_1", "unicode_escape", "utf_8_sig"]
# Modules that a library imports on first use, which each instance would have to compile.
LATE_IMPORTS = {
    "httpx": ["certifi", "httpcore"],
    "anyio": ["anyio._backends._asyncio", "anyio._core._fileio"],
    "jinja2": ["jinja2.debug"],
    "requests": ["netrc"],
    "encodings": [f"encodings.{codec}" for codec in CODECS],
}


def adapt(module: Any) -> None:
    match module.__name__:
        case "anyio.to_thread":
            module.run_sync = _run_without_thread
        case "httpcore._backends.anyio":
            module.AnyIOStream.start_tls = _start_tls
        case "pg8000.core":
            # SCRAM's channel binding needs the certificate, which only the node sees.
            connect = module._make_socket
            module._make_socket = lambda *args: (connect(*args)[0], None)
        case "urllib3.util.connection":
            # Its test socket was refused during the build.
            module.HAS_IPV6 = True
        case "werkzeug.routing.rules" if hasattr(module.Rule, "_compile_builder"):
            _defer_url_builders(module.Rule)
        case "werkzeug.utils":
            _send_saved_files(module)


def _defer_url_builders(rule_type: Any) -> None:
    """Compiling each route's code for `url_for` is most of an application's start."""
    compile_builder = rule_type._compile_builder

    def defer(*args: Any, **options: Any) -> Callable[..., Any]:
        builder = None

        def build(rule: Any, /, **values: Any) -> Any:
            nonlocal builder
            builder = builder or compile_builder(*args, **options)
            return builder(rule, **values)

        return build

    rule_type._compile_builder = defer


def _send_saved_files(utils: Any) -> None:
    """Flask looks for relative paths in the project, but they are written below `/`."""
    send = utils.send_from_directory

    def send_from_directory(
        directory: Any, path: Any, environ: Any, **options: Any
    ) -> Any:
        full = os.path.normpath(os.path.join(options.get("_root_path", ""), directory))
        # The project's top directory must not become `/`, which has the Pod's Secrets.
        if files.is_in_project(full) and not os.path.isfile(os.path.join(full, path)):
            directory = full.removeprefix(files.PROJECT)
        return send(directory, path, environ, **options)

    utils.send_from_directory = send_from_directory


async def _run_without_thread(call: Callable[..., Any], *args: Any, **_: Any) -> Any:
    return contextvars.copy_context().run(call, *args)


async def _start_tls(
    stream: Any,
    ssl_context: Any,
    server_hostname: str | None = None,
    timeout: float | None = None,
) -> Any:
    """Encrypts the connection below asyncio, because wasi:tls cannot work on buffers."""
    httpcore = importlib.import_module("httpcore")
    try:
        descriptor = stream.get_extra_info("socket").fileno()
        ssl_context.encrypt(descriptor, server_hostname, timeout)
    except OSError as error:
        await stream.aclose()
        if isinstance(error, TimeoutError):
            raise httpcore.ConnectTimeout(error) from error
        raise httpcore.ConnectError(error) from error
    return stream
