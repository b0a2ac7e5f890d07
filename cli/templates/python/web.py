"""The Flask application. Each request runs in a new instance, so memory keeps no state."""

import os

# Jinja imports this module on an error, but the build packs only those imported so far.
import jinja2.debug  # noqa: F401
from flask import Flask, Response, request

app = Flask(__name__)


@app.get("/")
def index() -> Response:
    return Response("Hello from {{name}}!\n", mimetype="text/plain")


@app.get("/hello/<name>")
def hello(name: str) -> Response:
    # Top-level code runs during the build, so the environment is read for each request.
    greeting = os.environ.get("GREETING", "Hello")
    return Response(f"{greeting}, {name}!\n", mimetype="text/plain")


@app.post("/echo")
def echo() -> Response:
    return Response(request.get_data(), mimetype="application/octet-stream")


@app.get("/healthz")
def healthz() -> str:
    return "ok\n"
