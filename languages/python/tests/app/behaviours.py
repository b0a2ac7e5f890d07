"""Adds the routes of the table of behaviours to the template's application."""

import atexit
import gzip
import hashlib
import hmac
import os
import random
import re
import secrets
import sys
import time
import uuid
from collections.abc import Iterator
from datetime import datetime
from typing import Any
from zoneinfo import ZoneInfo

import click
import requests
import sqlalchemy
from flask import Response, abort, jsonify, redirect, request, session
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column
from werkzeug.exceptions import InternalServerError
from werkzeug.security import check_password_hash, generate_password_hash

import database
import libraries
from web import app

METHODS = ["GET", "POST", "PUT", "PATCH", "DELETE", "PROPFIND"]
STARTUP_SETTING = os.environ.get("STARTUP_SETTING", "development")

Json = dict[str, Any]

app.secret_key = os.environ.get("SECRET_KEY")


class Base(DeclarativeBase):
    pass


class Entry(Base):
    __tablename__ = "entries"
    id: Mapped[int] = mapped_column(primary_key=True)
    text: Mapped[str]


def digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def given_headers() -> list[tuple[str, str]]:
    return [line.partition(":")[::2] for line in request.args.getlist("header")]


@app.errorhandler(InternalServerError)
def report(error: InternalServerError) -> tuple[str, int]:
    return repr(error.original_exception), 500


@app.route("/t/request", methods=METHODS)
@app.route("/t/request/<path:rest>", methods=METHODS)
def describe(rest: str = "") -> Json:
    return {
        "method": request.method,
        "path": request.path,
        "query": request.args.to_dict(flat=False),
        "headers": {name.lower(): value for name, value in request.headers},
        "cookies": request.cookies,
        "host": request.host,
        "client": request.remote_addr,
        "length": len(request.get_data()),
        "sha256": digest(request.get_data()),
    }


@app.post("/t/form")
def form() -> Json:
    files = [
        {"field": k, "name": f.filename, "type": f.mimetype, "sha256": digest(f.read())}
        for k, f in request.files.items(multi=True)
    ]
    return {"fields": request.form.to_dict(flat=False), "files": files}


@app.post("/t/json")
def document() -> Response:
    return jsonify(request.get_json())


@app.get("/t/respond")
def respond() -> Response:
    size = request.args.get("size", 0, int)
    body = (bytes(range(251)) * (size // 251 + 1))[:size]
    return Response(body, request.args.get("status", 200, int), given_headers())


@app.get("/t/redirect")
def see_other() -> Any:
    return redirect("/t/request", 303)


@app.get("/t/stream")
def stream() -> Response:
    def events(url: str) -> Iterator[str]:
        yield "data: 1\n\n"
        requests.get(url)
        yield "data: 2\n\n"

    return Response(events(request.args["url"]), mimetype="text/event-stream")


@app.get("/t/broken")
def broken() -> Iterator[str]:
    yield "partial"
    raise RuntimeError("deliberate")


@app.get("/t/error")
def fail() -> str:
    raise RuntimeError("deliberate")


@app.get("/t/gzip")
def compressed() -> Response:
    return Response(gzip.compress(b"hello " * 1000), 200, {"Content-Encoding": "gzip"})


@app.post("/t/fetch")
def fetch() -> tuple[Json, int]:
    try:
        answer = requests.request(
            request.args.get("method", "GET"),
            request.args["url"],
            data=request.get_data(),
            headers=dict(given_headers()),
            allow_redirects="redirect" not in request.args,
            timeout=request.args.get("timeout_ms", 0, int) / 1000 or None,
        )
    except requests.RequestException as error:
        return {"error": str(error), "timeout": "timed out" in str(error)}, 502
    return {
        "status": answer.status_code,
        "url": answer.url,
        "headers": dict(answer.headers.lower_items()),
        "cookies": answer.raw.headers.getlist("Set-Cookie"),
        "sha256": digest(answer.content),
        "text": answer.content[:4096].decode(errors="replace"),
    }, 200


@app.get("/t/time")
def clock() -> Json:
    at = datetime.fromtimestamp(int(request.args["at"]), ZoneInfo(request.args["zone"]))
    return {"now": time.time(), "local": f"{at:%H:%M}"}


@app.get("/t/sleep")
def sleep() -> Json:
    started = time.monotonic()
    time.sleep(int(request.args["ms"]) / 1000)
    return {"elapsed_ms": (time.monotonic() - started) * 1000}


@app.get("/t/random")
def draw() -> Json:
    return {
        "plain": random.random(),
        "secure": secrets.token_hex(),
        "uuid": uuid.uuid4(),
    }


@app.get("/t/settings")
def settings() -> Json:
    return {"value": os.getenv("SETTING"), "missing": os.getenv("MISSING")}


@app.get("/t/settings/startup")
def startup() -> Json:
    return {"value": STARTUP_SETTING}


@app.get("/t/text")
def text() -> Json:
    value = request.args["value"]
    return {"upper": value.upper(), "letters": len(re.findall(r"[^\W\d_]", value))}


@app.get("/t/crypto")
def crypto() -> Json:
    password, salt = request.args["password"].encode(), request.args["salt"].encode()
    return {
        "hmac": hmac.digest(password, salt, "sha256").hex(),
        "pbkdf2": hashlib.pbkdf2_hmac("sha256", password, salt, 1000).hex(),
    }


@app.post("/t/login")
def login() -> Json:
    stored = generate_password_hash("secret", "scrypt:1024:8:1")
    if not check_password_hash(stored, request.form["password"]):
        abort(401)
    session["user"] = request.form["user"]
    return {}


@app.get("/t/me")
def me() -> Json:
    return {"user": session.get("user") or abort(401)}


@app.post("/t/postgres")
def in_postgres() -> Json:
    with database.engine().connect() as connection:
        query = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
        tls = connection.exec_driver_sql(query).scalar()
    return store(database.engine()) | {"tls": tls}


@app.post("/t/sqlite")
def in_sqlite() -> Json:
    return store(sqlalchemy.create_engine("sqlite:///entries.db"))


def store(engine: sqlalchemy.Engine) -> Json:
    Base.metadata.create_all(engine)
    kept, dropped = Entry(text=request.get_data(as_text=True)), Entry(text="dropped")
    with Session(engine) as work:
        work.add(kept)
        work.commit()
        work.add(dropped)
        work.flush()
        number = dropped.id
        work.rollback()
        return {"text": kept.text, "rolled_back": work.get(Entry, number) is None}


@app.cli.command()
@click.argument("status", type=int)
def leave(status: int) -> None:
    atexit.register(print, "leaving", end="")
    sys.exit(status)


@app.get("/t/libraries")
def use_libraries() -> Json:
    return libraries.check(request.args["url"])
