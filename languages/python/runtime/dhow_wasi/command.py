# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Runs a container's `command`, as a shell in the project's environment would."""

import atexit
import contextlib
import importlib
import os
import pkgutil
import re
import runpy
import signal
import sys
from types import ModuleType
from typing import Any

from . import files, threads

INTERPRETER = re.compile(r"python[\d.]*")
# Output is always unbuffered, and no bytecode is written.
HARMLESS_OPTIONS = re.compile(r"-[uB]+")
VARIABLE = re.compile(r"\$(\w+)|\$\{(\w+)(?::-([^}]*))?\}")
SERVERS = {"daphne", "gunicorn", "hypercorn", "uwsgi", "waitress-serve"}
# The exit codes of the interpreter and of a shell.
USAGE, NOT_FOUND = 2, 127


class Refused(SystemExit):
    def __init__(self, status: int, problem: str) -> None:
        print(f"error: {problem}", file=sys.stderr)
        super().__init__(status)


def run(settings: dict[str, Any]) -> None:
    """Ends the program."""
    # The world of a copied adapter lacks these interfaces.
    environment = importlib.import_module("wit_world.imports.environment")
    files.is_command = True
    status = 0
    try:
        scripts = settings.get("scripts", {})
        _dispatch(_with_entry(environment.get_arguments(), settings), scripts)
    except SystemExit as end:
        status = _status(end)
    except BaseException as error:  # noqa: BLE001
        status = 128 + signal.SIGINT if isinstance(error, KeyboardInterrupt) else 1
        try:
            sys.excepthook(type(error), error, error.__traceback__)
        except SystemExit as end:
            status = _status(end)
        except BaseException as other:  # noqa: BLE001
            sys.__excepthook__(type(other), other, other.__traceback__)
    with contextlib.suppress(SystemExit):
        threads.finish()
    atexit._run_exitfuncs()
    files.flush_all()
    importlib.import_module("wit_world.imports.exit").exit_with_code(status % 256)


def _status(end: SystemExit) -> int:
    if isinstance(end.code, int | None):
        return end.code or 0
    print(end.code, file=sys.stderr)
    return 1


def _with_entry(arguments: list[str], settings: dict[str, Any]) -> list[str]:
    """Without a `command`, the first argument is the image's name."""
    (first, *rest), entry = arguments, settings.get("command")
    if not entry or _letters(first) != _letters(settings["name"]):
        return arguments
    # As with Python's Docker image, `args` can be a whole command.
    if rest and (INTERPRETER.fullmatch(rest[0]) or rest[0] == entry[0]):
        return rest
    return [*(VARIABLE.sub(_value, word) for word in entry), *rest]


def _value(use: re.Match[str]) -> str:
    """A variable without a value or a default stays, so that errors can name it."""
    value = os.environ.get(use[1] or use[2], use[0] if use[3] is None else "")
    return value or use[3] or ""


def _letters(name: str) -> str:
    return re.sub(r"[^a-z0-9]", "", name.lower())


def _dispatch(arguments: list[str], scripts: dict[str, str]) -> None:
    program = os.path.basename(arguments[0])
    if INTERPRETER.fullmatch(program):
        return _interpret(arguments[1:])
    if program.endswith(".py"):
        return _interpret(arguments)
    _refuse_server(program)
    if program not in scripts:
        metadata = importlib.import_module("importlib.metadata")
        installed = metadata.entry_points(group="console_scripts")
        scripts = {script.name: script.value for script in installed}
    if program not in scripts:
        raise Refused(
            NOT_FOUND,
            f"`{program}` is neither `python` nor a console script of the project or "
            "its dependencies; the image has no shell and no other programs. If "
            "its name is not the project's, the container needs a `command`",
        )
    sys.argv[:] = arguments
    sys.exit(pkgutil.resolve_name(scripts[program].partition("[")[0].strip())())


def _interpret(arguments: list[str]) -> None:
    while arguments and HARMLESS_OPTIONS.fullmatch(arguments[0]):
        arguments = arguments[1:]
    match arguments:
        case ["-m", module, *rest]:
            _refuse_server(module)
            sys.argv[:] = [module, *rest]
            runpy.run_module(module, run_name="__main__", alter_sys=True)
        case ["-c", source, *rest]:
            sys.argv[:] = ["-c", *rest]
            _execute(source.encode(), "<string>")
        case [script, *_] if not script.startswith("-"):
            path = files.locate(script)
            if not os.path.isfile(path):
                raise Refused(USAGE, f"the program has no file `{script}`")
            sys.argv[:] = arguments
            sys.path.insert(0, os.path.dirname(path))
            with open(path, "rb") as file:
                _execute(file.read(), path)
        case _:
            raise Refused(USAGE, "`python` needs a script, `-m MODULE` or `-c CODE`")


def _execute(source: bytes, path: str) -> None:
    main = sys.modules["__main__"] = ModuleType("__main__")
    main.__file__ = path
    exec(compile(source, path, "exec", dont_inherit=True), vars(main))  # noqa: S102


def _refuse_server(name: str) -> None:
    if name in SERVERS:
        raise Refused(
            NOT_FOUND,
            f"`{name}` cannot run here: remove the container's `command` to serve "
            "the `entry` in dhow.toml, or use uvicorn",
        )
