"""A service for notes. Its top level runs whenever an instance starts."""

import sqlite3
from contextlib import closing

from flask import Flask, Response, jsonify, request

# In a cluster, this is a label: the node places the file and applies its migrations.
DATABASE = "default"

app = Flask(__name__)


@app.get("/")
def list_notes() -> Response:
    with closing(sqlite3.connect(DATABASE)) as connection:
        rows = connection.execute("SELECT id, text FROM notes ORDER BY id")
        return jsonify([{"id": number, "text": note} for number, note in rows])


@app.post("/")
def add_note() -> tuple[str, int]:
    note = request.get_data(as_text=True).strip()
    if not note:
        return "the note is empty\n", 400
    with closing(sqlite3.connect(DATABASE)) as connection:
        connection.execute("INSERT INTO notes (text) VALUES (?)", [note])
        connection.commit()
    return "", 201


@app.get("/healthz")
def healthz() -> str:
    return "ok\n"
