"""The entry point of the component. The application is in web.py."""

from wit_world import exports
from wit_world.imports.types import IncomingRequest, ResponseOutparam

from wasi_wsgi import serve
from web import app


class IncomingHandler(exports.IncomingHandler):
    def handle(self, request: IncomingRequest, response_out: ResponseOutparam) -> None:
        serve(app, request, response_out)
