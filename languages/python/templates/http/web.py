"""The Flask application. Its top level runs whenever an instance starts."""

import os

from flask import Flask, Response, request

GREETING = os.environ.get("GREETING", "Hello")

app = Flask(__name__)


@app.get("/")
def index() -> Response:
    return Response("Hello from {{name}}!\n", mimetype="text/plain")


@app.get("/hello/<name>")
def hello(name: str) -> Response:
    return Response(f"{GREETING}, {name}!\n", mimetype="text/plain")


@app.post("/echo")
def echo() -> Response:
    return Response(request.get_data(), mimetype="application/octet-stream")


@app.get("/healthz")
def healthz() -> str:
    return "ok\n"
