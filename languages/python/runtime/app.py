# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""The entry point of the component. componentize-py finds the classes by their names."""

from wit_world.imports.types import IncomingRequest, ResponseOutparam

from dhow_wasi.application import Application

application = Application()


class IncomingHandler:
    def handle(self, request: IncomingRequest, response_out: ResponseOutparam) -> None:
        application.serve(request, response_out)


class Run:
    def run(self) -> None:
        application.run()
