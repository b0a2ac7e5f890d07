# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Prepares the application during the build, and starts it in each instance.

The build saves the interpreter's memory. Libraries are imported before that, which
makes an instance start quickly. The project's own modules run in the instance, so that
they see the Pod's environment and network. `django_setup` makes an exception.
"""

import ast
import atexit
import functools
import gc
import importlib.util
import inspect
import json
import os
import pkgutil
import sys
import time
import tomllib
import traceback
from collections.abc import Callable
from typing import Any

from componentize_py_types import Err
from wit_world.imports.types import IncomingRequest, ResponseOutparam

from . import (
    accounts,
    asgi,
    command,
    django_setup,
    fcntl,
    files,
    hashing,
    identity,
    imports,
    local_time,
    locks,
    loop,
    processor_time,
    signals,
    snapshot,
    threads,
    transfers,
    waiting,
    wsgi,
)
from .http import Request, Response

SETTINGS = {"app": str, "include": list, "preload": list}


class Application:
    def __init__(self) -> None:
        settings = _added_settings() if files.IS_STAGED else _copied_settings()
        self.name: str | None = settings.get("app", "web:app")
        self.settings: dict[str, Any] = settings
        self.handler: Callable[[Request, Response], None] | None = None
        self.sqlite: Any = None

        # It is frozen, but `unittest` and `contextlib` set an exception's traceback.
        Err.__setattr__ = Exception.__setattr__  # type: ignore[method-assign]
        identity.install()
        accounts.install()
        files.install(settings.get("roots", []))
        # A project may have its own world, without TLS or SQLite.
        if importlib.util.find_spec("wit_world.imports.tls"):
            from . import ssl, tls_transport

            ssl.install()
            tls_transport.install()
        # A project with a copied adapter may already have databases in plain files.
        if files.IS_STAGED and importlib.util.find_spec("wit_world.imports.database"):
            self.sqlite = importlib.import_module(".own_sqlite", __package__)
            self.sqlite.install()
        if files.IS_STAGED:
            importlib.import_module(".nesting", __package__).install()
        hashing.install()
        # A built-in function does not become a method in a class.
        vars(time)["sleep"] = staticmethod(waiting.sleep)
        locks.install()
        fcntl.install()
        threads.install()
        signals.install()
        loop.install()
        snapshot.install()
        processor_time.install()
        local_time.install()
        transfers.install()
        imports.install(settings.get("missing", {}))
        entry = self.name and self.name.partition(":")[0]
        with snapshot.recording():
            if words := settings.get("command"):
                also = ["uvicorn.main"] if "uvicorn" in words[:3] else []
                imports.preload(settings["module"], also)
            elif not (files.IS_STAGED and entry and django_setup.prepare(entry)):
                imports.preload(entry, settings.get("preload", []))
        files.pack(settings.get("include", []))
        # A collection in an instance would copy every page that holds an object.
        gc.collect()
        gc.freeze()

    def serve(self, incoming: IncomingRequest, out: ResponseOutparam) -> None:
        processor_time.start()
        request = Request(incoming)
        response = Response(out, request.method)
        try:
            self.handler = self.handler or self._start()
            self.handler(request, response)
        except (Exception, SystemExit, django_setup.Stale):  # noqa: BLE001
            if not response.is_disconnected:
                sys.stderr.write(traceback.format_exc())
        finally:
            response.close()
            request.close()
            if self.sqlite:
                self.sqlite.finish()
            processor_time.stop()

    def run(self) -> None:
        processor_time.start()
        self._resume()
        if self.sqlite:
            atexit.register(self.sqlite.finish)
        # A command may choose other settings, and could not be started a second time.
        django_setup.discard()
        snapshot.check_environment()
        command.run(self.settings)

    def _start(self) -> Callable[[Request, Response], None]:
        if not self.name:
            raise LookupError("dhow.toml has no `entry`, so the Pod needs a `command`")
        self._resume()
        imports.is_serving = True
        app = django_setup.start(functools.partial(_load, self.name))
        snapshot.check_environment()
        if any(map(inspect.iscoroutinefunction, (app, app.__call__))):
            return asgi.Server(app).serve
        return functools.partial(wsgi.serve, app)

    def _resume(self) -> None:
        files.mount()
        accounts.resume()
        snapshot.resume()
        local_time.tzset()
        loop.resume()
        if self.sqlite:
            self.sqlite.resume()


def _load(entry: str) -> Any:
    """Resolves `module:application`, or calls `module:factory("literal")`."""
    name, bracket, arguments = entry.partition("(")
    found = pkgutil.resolve_name(name)
    if not bracket:
        return found
    call: Any = ast.parse(f"factory({arguments}", mode="eval").body
    options = {item.arg: ast.literal_eval(item.value) for item in call.keywords}
    return found(*map(ast.literal_eval, call.args), **options)


def _added_settings() -> Any:
    with open(os.path.join(files.ADAPTER, "program.json"), "rb") as file:
        return json.load(file)


def _copied_settings() -> Any:
    with open(f"{files.PROJECT}/pyproject.toml", "rb") as file:
        tools = tomllib.load(file).get("tool", {})
    # A project without the table may rely on running during the build.
    settings = tools.get("dhow", {"preload": ["web"]})
    for key, value in settings.items():
        if type(value) is not SETTINGS.get(key):
            raise ValueError(
                f"pyproject.toml: invalid `{key}` in [tool.dhow], which has the "
                "string `app` and the lists `include` and `preload`"
            )
    return settings
