# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Replaces methods of the interpreter's immutable types."""

import gc
import sys
from typing import Any


def replace_methods(kind: type, methods: dict[str, Any]) -> None:
    """Call it before any library is imported, because they keep methods."""
    gc.get_referents(vars(kind))[0].update(methods)
    vars(sys)["_clear_internal_caches"]()
