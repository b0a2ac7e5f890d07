"""A Django application, for SQLite and PostgreSQL."""
