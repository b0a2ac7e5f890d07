"""Connects to the PostgreSQL server in DATABASE_URL, and applies the migrations."""

import functools
import os
import ssl
from pathlib import Path

from sqlalchemy import Connection, Engine, create_engine, make_url, text

MIGRATIONS = Path(__file__).parent / "migrations"
# Any number that no other user of the database locks.
MIGRATION_LOCK = 0x64686F77


@functools.cache
def engine() -> Engine:
    """Returns the instance's engine, which keeps its connection between requests."""
    url = make_url(os.environ["DATABASE_URL"]).set(drivername="postgresql+pg8000")
    # pg8000 does not know `sslmode`. Every other mode gets TLS with full verification.
    is_plain = url.query.get("sslmode") == "disable"
    context = False if is_plain else ssl.create_default_context()
    created = create_engine(
        url.difference_update_query(["sslmode"]),
        connect_args={"ssl_context": context},
        pool_pre_ping=True,
    )
    with created.begin() as connection:
        migrate(connection)
    return created


def migrate(connection: Connection) -> None:
    """Applies each new file, in the order of their names. Other instances wait."""
    run = connection.exec_driver_sql
    run(f"SELECT pg_advisory_xact_lock({MIGRATION_LOCK})")
    run("CREATE TABLE IF NOT EXISTS schema_migrations (name text PRIMARY KEY)")
    applied = set(run("SELECT name FROM schema_migrations").scalars())
    for file in sorted(MIGRATIONS.glob("*.sql")):
        if file.name not in applied:
            run(file.read_text(encoding="utf-8"))
            record = text("INSERT INTO schema_migrations VALUES (:name)")
            connection.execute(record, {"name": file.name})
