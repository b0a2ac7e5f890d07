# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Adjusts libraries as they are imported."""

import asyncio
import contextvars
import functools
import importlib
import os
import shutil
import sys
from collections.abc import Callable
from typing import Any, NoReturn

from . import files, waiting

CODECS = ["ascii", "idna", "latin_1", "unicode_escape", "utf_8_sig"]
# Modules that a library imports on first use. Importing them early only saves time.
LATE_IMPORTS = {
    "httpx": ["certifi", "httpcore"],
    "anyio": ["anyio._backends._asyncio", "anyio._core._fileio"],
    "fastapi": ["pydantic.v1"],
    "jinja2": ["jinja2.debug"],
    "requests": ["netrc"],
    "sqlalchemy": [
        *("pg8000", "psycopg", "sqlite3"),
        *("sqlalchemy.dialects.postgresql", "sqlalchemy.dialects.sqlite"),
    ],
    "uvicorn": [
        *("uvicorn.lifespan.on", "uvicorn.loops.asyncio", "uvicorn.loops.auto"),
        *("uvicorn.protocols.http.auto", "uvicorn.protocols.websockets.auto"),
    ],
    "encodings": [f"encodings.{codec}" for codec in CODECS],
}
# Modules whose code the adapter replaces.
SUBSTITUTES = {"psycopg.pq.pq_ctypes": f"{os.path.dirname(__file__)}/libpq.py"}
if files.IS_STAGED:
    SUBSTITUTES["serial.serialposix"] = f"{os.path.dirname(__file__)}/serial_port.py"


def adapt(module: Any) -> None:
    match module.__name__:
        case "anyio.to_thread":
            module.run_sync = _run_without_thread
        case "django.core.files.storage.filesystem":
            module.file_move_safe = _move_by_copying
        case "django.template.context":
            module.BaseContext.__copy__ = _copy_context
        case "httpcore._backends.anyio":
            module.AnyIOStream.start_tls = _start_tls
        case "paho.mqtt.client" if hasattr(module.Client, "_loop"):
            # Its job needs no socket to wake it.
            module._socketpair_compat = lambda: (None, None)
            module.Client.publish = _after_jobs(module.Client.publish)
        case "pg8000.core":
            # SCRAM's channel binding needs the certificate, which only the node sees.
            connect = module._make_socket
            module._make_socket = lambda *args: (connect(*args)[0], None)
        case "urllib3.util.connection":
            # Its test socket was refused during the build.
            module.HAS_IPV6 = True
        case "uvicorn.supervisors":
            module.ChangeReload = module.Multiprocess = _refuse_processes
        case "werkzeug.routing.rules" if hasattr(module.Rule, "_compile_builder"):
            _defer_url_builders(module.Rule)
        case "werkzeug.utils" if not files.IS_STAGED:
            _send_saved_files(module)


def _after_jobs(publish: Callable[..., Any]) -> Callable[..., Any]:
    """Sends earlier messages first, which a program that never waits would pile up."""

    @functools.wraps(publish)
    def wrapper(*args: Any, **options: Any) -> Any:
        if waiting.jobs and not waiting.running:
            waiting.wait(timeout=0)
        return publish(*args, **options)

    return wrapper


def _refuse_processes(*_: object, **__: object) -> NoReturn:
    sys.exit(
        "error: uvicorn cannot start processes here: remove `reload`, `workers` and "
        "WEB_CONCURRENCY, and use `dhow dev` or more replicas"
    )


def _move_by_copying(old: str, new: str, allow_overwrite: bool = False) -> None:
    """Renaming an open upload from /tmp into a claim would block the claim's backups."""
    if os.path.exists(new) and os.path.samefile(old, new):
        return
    mode = "wb" if allow_overwrite else "xb"
    with open(old, "rb") as source, open(new, mode) as target:
        shutil.copyfileobj(source, target)
    os.remove(old)


def _copy_context(context: Any) -> Any:
    """Before 5.2.8, Django copies a `super` object, which fails in Python 3.14."""
    duplicate = object.__new__(type(context))
    vars(duplicate).update(vars(context), dicts=list(context.dicts))
    return duplicate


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


async def _run_without_thread(
    call: Callable[..., Any], *args: Any, limiter: Any = None, **_: Any
) -> Any:
    if limiter:
        async with limiter:
            return await _run_without_thread(call, *args)
    run = contextvars.copy_context().run
    future = asyncio.get_running_loop().run_in_executor(None, run, call, *args)
    if future.done():
        return future.result()
    # As with a thread, a cancellation does not skip the call.
    with sys.modules["anyio"].CancelScope(shield=True):
        return await future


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
