# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Prepares the application during the build, and starts it in each instance.

The build saves the interpreter's memory. Libraries are imported before that, which
makes an instance start quickly. The project's own modules run in the instance, so that
they see the Pod's environment and network.
"""

import functools
import gc
import importlib.util
import inspect
import pkgutil
import sys
import tomllib
import traceback
from collections.abc import Callable

from wit_world.imports.types import IncomingRequest, ResponseOutparam

from . import asgi, files, hashing, imports, loop, snapshot, wsgi
from .http import Request, Response

SETTINGS = {"app": str, "include": list, "preload": list}


class Application:
    def __init__(self) -> None:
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
        self.name: str = settings.get("app", "web:app")
        self.handler: Callable[[Request, Response], None] | None = None

        files.install()
        # A project may have its own world, without TLS.
        if importlib.util.find_spec("wit_world.imports.tls"):
            from . import ssl

            ssl.install()
        hashing.install()
        loop.install()
        imports.install()
        with snapshot.recording():
            imports.preload(self.name.partition(":")[0], settings.get("preload", []))
        files.pack(settings.get("include", []))
        # A collection in an instance would copy every page that holds an object.
        gc.collect()
        gc.freeze()

    def serve(self, incoming: IncomingRequest, out: ResponseOutparam) -> None:
        request = Request(incoming)
        response = Response(out, request.method)
        try:
            self.handler = self.handler or self._start()
            self.handler(request, response)
        except (Exception, SystemExit):  # noqa: BLE001
            if not response.is_disconnected:
                sys.stderr.write(traceback.format_exc())
        finally:
            response.close()
            request.close()

    def _start(self) -> Callable[[Request, Response], None]:
        files.mount()
        snapshot.resume()
        loop.resume()
        app = pkgutil.resolve_name(self.name)
        snapshot.check_environment()
        if any(map(inspect.iscoroutinefunction, (app, app.__call__))):
            return asgi.Server(app).serve
        return functools.partial(wsgi.serve, app)
