"""Imports an extension in C as a member of its package, which fails in a Pod."""

from markupsafe import _speedups

__all__ = ["_speedups"]
