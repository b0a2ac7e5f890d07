# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Runs an ASGI application. Its event loop turns only while a request is served."""

import asyncio
import sys
from collections.abc import Callable, Coroutine
from typing import Any
from urllib.parse import unquote

from .http import READ_BYTES, Request, Response

Message = dict[str, Any]


class Server:
    def __init__(self, app: Callable[..., Coroutine[Any, Any, None]]) -> None:
        self.app = app
        self.state: dict[str, Any] = {}
        self.loop = asyncio.new_event_loop()
        self.loop.run_until_complete(self._start())
        self.has_warned = False

    def serve(self, request: Request, response: Response) -> None:
        self.loop.run_until_complete(self._exchange(request, response))
        tasks = asyncio.all_tasks(self.loop) - {self.lifespan}
        if tasks and not self.has_warned:
            self.has_warned = True
            sys.stderr.write(f"warning: tasks do not run between requests: {tasks}\n")

    async def _start(self) -> None:
        """Runs the start of the lifespan. An instance ends without notice."""
        self.events: asyncio.Queue[Message] = asyncio.Queue()
        self.events.put_nowait({"type": "lifespan.startup"})
        reply: asyncio.Future[Any] = self.loop.create_future()

        async def send(message: Message) -> None:
            reply.set_result(message)

        scope = {"type": "lifespan", "asgi": {"version": "3.0"}, "state": self.state}
        self.lifespan = asyncio.create_task(self.app(scope, self.events.get, send))
        await asyncio.wait([reply, self.lifespan], return_when=asyncio.FIRST_COMPLETED)
        # An application that does not know lifespans raises before it takes the event.
        error = self.lifespan.exception() if self.lifespan.done() else None
        if error and self.events.empty():
            raise error
        if reply.done() and reply.result()["type"] == "lifespan.startup.failed":
            raise RuntimeError(f"the startup failed: {reply.result().get('message')}")

    async def _exchange(self, request: Request, response: Response) -> None:
        ended, has_more = asyncio.Event(), True

        async def receive() -> Message:
            nonlocal has_more
            if has_more and not ended.is_set():
                try:
                    body = request.read(READ_BYTES)
                    has_more = bool(body)
                    return {"type": "http.request", "body": body, "more_body": has_more}
                except ConnectionError:
                    ended.set()
            await ended.wait()
            return {"type": "http.disconnect"}

        async def send(message: Message) -> None:
            if message["type"] == "http.response.start":
                fields = message.get("headers", [])
                headers = [(name.decode(), bytes(value)) for name, value in fields]
                response.set_head(int(message["status"]), headers)
            elif message["type"] == "http.response.body":
                response.write(message.get("body", b""))
                if not message.get("more_body"):
                    response.finish()
                    ended.set()
            else:
                raise ValueError(f"unsupported ASGI message {message['type']}")

        scope = {
            "type": "http",
            "asgi": {"version": "3.0", "spec_version": "2.4"},
            "http_version": "1.1",
            "method": request.method,
            "scheme": request.scheme,
            "path": unquote(request.path),
            "raw_path": request.path.encode(),
            "query_string": request.query.encode(),
            "root_path": "",
            "headers": [(name.encode(), value) for name, value in request.headers],
            "client": request.client,
            "server": request.server,
            "state": self.state.copy(),
        }
        await self.app(scope, receive, send)
        if not ended.is_set():
            raise RuntimeError("the application returned without a complete response")
