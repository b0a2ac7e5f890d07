# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Imports the libraries that the project's source names, without running the project."""

import ast
import importlib
import importlib.util
import os
import sys
import time
from importlib.machinery import SourceFileLoader
from types import CodeType, ModuleType

from . import files
from .libraries import LATE_IMPORTS, adapt

# An instance reports imports of libraries that take longer than this.
SLOW_SECONDS = 0.2

_compiled: dict[str, CodeType] = {}


def install() -> None:
    """Loads modules from the packed files, and passes each new one to `adapt`."""
    get_code, execute = SourceFileLoader.get_code, SourceFileLoader.exec_module
    libraries: list[str] = []

    def get_packed_code(loader: SourceFileLoader, name: str) -> CodeType | None:
        return _compiled.get(loader.path) or get_code(loader, name)

    def get_data(_: SourceFileLoader, path: str) -> bytes:
        with open(path, "rb") as file:
            return file.read()

    def exec_module(loader: SourceFileLoader, module: ModuleType) -> None:
        if files.is_in_project(loader.path):
            return execute(loader, module)
        started = time.monotonic()
        libraries.append(loader.name)
        try:
            execute(loader, module)
            adapt(module)
        finally:
            libraries.pop()
        seconds = time.monotonic() - started
        if files.is_mounted and not libraries and seconds > SLOW_SECONDS:
            sys.stderr.write(
                f"warning: importing {loader.name} took {seconds:.1f} s; "
                "add it to `preload` in [tool.dhow]\n"
            )

    methods = {
        "get_code": get_packed_code,
        "get_data": get_data,
        "exec_module": exec_module,
    }
    for name, method in methods.items():
        setattr(SourceFileLoader, name, method)


def preload(entry: str, modules: list[str]) -> None:
    for name in modules:
        importlib.import_module(name)
    _follow(entry, [], is_certain=True)
    for library, late in LATE_IMPORTS.items():
        for name in late if library in sys.modules else []:
            _follow(name, [], is_certain=False)


def _follow(module: str, names: list[str], *, is_certain: bool) -> None:
    """Handles `from module import names`, which is certain if it has no condition."""
    parts = module.split(".")
    own = [".".join(parts[: count + 1]) for count in range(len(parts))]
    own += [f"{module}.{name}" for name in names]
    if parts[0] != __package__ and any(map(_source, own)):
        for name in own:
            _scan(name, is_certain=is_certain)
        return
    try:
        __import__(module, fromlist=names)
    except Exception as error:
        # Some modules need the application's settings. The instance imports them again.
        if is_certain and isinstance(error, ImportError):
            raise


def _scan(module: str, *, is_certain: bool) -> None:
    path = _source(module)
    if path is None or path in _compiled:
        return
    with open(path, "rb") as file:
        tree = ast.parse(file.read(), path)
    _compiled[path] = compile(tree, path, "exec", dont_inherit=True)
    package = module if path.endswith("/__init__.py") else module.rpartition(".")[0]
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            for alias in node.names:
                _follow(alias.name, [], is_certain=is_certain and node in tree.body)
        elif isinstance(node, ast.ImportFrom) and (package or not node.level):
            relative = "." * node.level + (node.module or "")
            _follow(
                importlib.util.resolve_name(relative, package),
                [alias.name for alias in node.names],
                is_certain=is_certain and node in tree.body,
            )


def _source(module: str) -> str | None:
    base = f"{files.PROJECT}/{module.replace('.', '/')}"
    return next(filter(os.path.isfile, (f"{base}/__init__.py", f"{base}.py")), None)
