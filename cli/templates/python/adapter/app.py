# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""The entry point of the component. The application is in web.py."""

from wit_world import exports
from wit_world.imports.types import IncomingRequest, ResponseOutparam

from dhow_wasi.application import Application

application = Application()


class IncomingHandler(exports.IncomingHandler):
    def handle(self, request: IncomingRequest, response_out: ResponseOutparam) -> None:
        application.serve(request, response_out)
