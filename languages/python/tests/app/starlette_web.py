"""An ASGI application."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from starlette.applications import Starlette
from starlette.datastructures import UploadFile
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles


@asynccontextmanager
async def lifespan(_: Starlette) -> AsyncIterator[dict[str, str]]:
    yield {"name": "Starlette"}


def index(request: Request) -> Response:
    return Response(request.state.name + request.query_params.get("a", ""))


async def upload(request: Request) -> Response:
    file = (await request.form())["f"]
    assert isinstance(file, UploadFile)

    async def parts() -> AsyncIterator[bytes]:
        while part := await file.read(10_000):
            yield part
            await asyncio.sleep(0.001)

    return StreamingResponse(parts())


async def fail(_: Request) -> Response:
    raise RuntimeError("deliberate")


routes = [
    Route("/", index),
    Route("/healthz", index),
    Route("/upload", upload, methods=["POST"]),
    Route("/error", fail),
    Mount("/static", StaticFiles(directory="static")),
]
app = Starlette(routes=routes, lifespan=lifespan)
