# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Runs a WSGI or ASGI application as a component. Applications import only `sqlite`."""
