# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Makes deeply nested JSON raise RecursionError.

CPython cannot see WebAssembly's call stack, so its parser would end the program. The build
decodes the check from nesting.base64, whose source is
languages/python/packages/nesting/nesting.c in Dhow's repository.
"""

import importlib
import json
from typing import Any

# Python's default limit of recursion. A handler's stack holds that many levels.
DEPTH_MAX = 1000


def install() -> None:
    exceeds = importlib.import_module("_nesting").exceeds
    decode = json.JSONDecoder.raw_decode

    def raw_decode(self: json.JSONDecoder, s: str, idx: int = 0) -> tuple[Any, int]:
        is_plain = idx < 0 or (idx == 0 and s.count("[") + s.count("{") <= DEPTH_MAX)
        if not is_plain and exceeds(s, idx, DEPTH_MAX):
            raise RecursionError(
                f"maximum recursion depth exceeded: JSON has over {DEPTH_MAX} levels"
            )
        return decode(self, s, idx)

    json.JSONDecoder.raw_decode = raw_decode  # type: ignore[method-assign]
