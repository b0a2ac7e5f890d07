# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Keeps a name from code that is prepared for its absence.

Such code has a fallback, which works better than a function that fails. Code that just
uses the name finds it.
"""

import dis
import itertools
import sys
from types import FrameType, ModuleType
from typing import Any

# The names by which a handler catches ImportError.
IMPORT_ERRORS = {"BaseException", "Exception", "ImportError", "ModuleNotFoundError"}
# The instructions that use a module's attribute, each with the handlers for its absence.
USES = {
    "IMPORT_FROM": {"ImportError"},
    "LOAD_ATTR": {"AttributeError"},
}


def offer(module: ModuleType, members: dict[str, Any]) -> None:
    """Adds attributes that `hasattr`, `getattr` and a `try` for them do not find."""
    find = vars(module).get("__getattr__")
    if not isinstance(find, _Attributes):
        find = vars(module)["__getattr__"] = _Attributes(module, find)
    find.members.update(members)


class _Attributes:
    def __init__(self, module: ModuleType, original: Any) -> None:
        self.module = module
        self.original = original
        self.members: dict[str, Any] = {}

    def __call__(self, name: str) -> Any:
        if name in self.members:
            frame = sys._getframe(1)
            errors = USES.get(dis.opname[frame.f_code.co_code[frame.f_lasti]])
            if errors and not _catches(frame, errors):
                return self.members[name]
        elif self.original:
            return self.original(name)
        problem = f"module '{self.module.__name__}' has no attribute '{name}'"
        raise AttributeError(problem, name=name, obj=self.module)


def is_import_optional(frame: FrameType) -> bool:
    """Whether the code that has called the import system may catch ImportError."""
    while frame.f_back and frame.f_globals.get("__package__") == "importlib":
        frame = frame.f_back
    # The build catches the errors of the imports that it tries in advance.
    is_ours = frame.f_globals.get("__package__") == __package__
    return not is_ours and _catches(frame, IMPORT_ERRORS)


def _catches(frame: FrameType, errors: set[str]) -> bool:
    """Whether the frame is within a `try` or a `suppress` that names one of the errors."""
    code, at = frame.f_code, frame.f_lasti
    entries = vars(dis)["_parse_exception_table"](code)
    # The code of each handler lies within the next outer one.
    for _ in entries:
        at = next((it.target for it in entries if it.start <= at < it.end), -1)
        if at < 0:
            break
        first, second = (dis.opname[it] for it in code.co_code[at : at + 4 : 2])
        if first != "PUSH_EXC_INFO":
            continue
        if second == "POP_TOP":
            # A bare `except` around a call also catches its error, and is no fallback.
            return "ImportError" in errors
        if errors.isdisjoint(code.co_names):
            continue
        if second == "WITH_EXCEPT_START":
            if "suppress" in code.co_names:
                return True
            continue
        rest = (it for it in dis.get_instructions(code) if it.offset > at)
        handler = itertools.takewhile(lambda it: it.opname != "RERAISE" or it.arg, rest)
        if any(it.opcode in dis.hasname and it.argval in errors for it in handler):
            return True
    return False
