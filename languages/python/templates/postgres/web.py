"""A service for notes. Its top level runs whenever an instance starts."""

from flask import Flask, Response, jsonify, request
from sqlalchemy import text

import database

app = Flask(__name__)


@app.get("/")
def list_notes() -> Response:
    with database.engine().connect() as connection:
        rows = connection.execute(text("SELECT id, text FROM notes ORDER BY id"))
        return jsonify([{"id": number, "text": note} for number, note in rows])


@app.post("/")
def add_note() -> tuple[str, int]:
    note = request.get_data(as_text=True).strip()
    if not note:
        return "the note is empty\n", 400
    with database.engine().begin() as connection:
        insert = text("INSERT INTO notes (text) VALUES (:note)")
        connection.execute(insert, {"note": note})
    return "", 201


@app.get("/healthz")
def healthz() -> str:
    return "ok\n"
