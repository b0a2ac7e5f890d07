# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Imports the libraries that the project's source names, without running the project."""

import ast
import contextlib
import importlib
import importlib.util
import os
import re
import sys
import time
from collections.abc import Callable, Iterable
from importlib.machinery import SourceFileLoader
from types import CodeType, ModuleType

from . import absent, files, snapshot
from .libraries import LATE_IMPORTS, SUBSTITUTES, adapt

# An instance reports imports of libraries that take longer than this.
SLOW_SECONDS = 0.2
# A string that may name a module or one of its members, as in Django's settings.
DOTTED_NAME = re.compile(r"\w+(\.\w+)+")

_compiled: dict[str, CodeType] = {}
_scanned: set[str] = set()
# The native modules that the program lacks, each with the reason.
_missing = {
    "_ctypes": "ctypes needs libraries in C, which cannot be loaded here.",
    "psycopg2": "psycopg2 is a native extension; use psycopg 3.",
}
# A command starts only once, so its imports need no warning.
is_serving = False


def install(missing: dict[str, str]) -> None:
    """Loads modules from the packed files, and passes each new one to `adapt`."""
    get_code, execute = SourceFileLoader.get_code, SourceFileLoader.exec_module
    libraries: list[str] = []
    _missing.update(missing)

    def get_packed_code(loader: SourceFileLoader, name: str) -> CodeType | None:
        if name in SUBSTITUTES:
            loader = SourceFileLoader(name, SUBSTITUTES[name])
        if files.is_withheld(loader.path):
            raise ModuleNotFoundError(f"Git ignores the module `{name}`", name=name)
        code = _compiled.get(loader.path) or get_code(loader, name)
        if code and not files.is_mounted:
            # An instance may import the module again.
            _compiled[loader.path] = code
            if files.is_in_project(loader.path):
                snapshot.watch(code)
        return code

    def get_data(_: SourceFileLoader, path: str) -> bytes:
        with open(path, "rb") as file:
            return file.read()

    def exec_module(loader: SourceFileLoader, module: ModuleType) -> None:
        absent.hide()
        try:
            exec_adapted(loader, module)
        except (AttributeError, OSError) as error:
            absent.blame(error, sys._getframe(1))
            raise
        except ImportError as error:
            # For `from package import extension`, Python guesses at a circular import.
            member = f"{error.name}.{getattr(error, 'name_from', '')}"
            error.msg = _missing.get(member, error.msg)
            raise
        finally:
            absent.hide()

    def exec_adapted(loader: SourceFileLoader, module: ModuleType) -> None:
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
        is_slow = seconds > SLOW_SECONDS and loader.path not in _compiled
        if is_serving and is_slow and not libraries:
            sys.stderr.write(
                f"warning: importing {loader.name} took {seconds:.1f} s; the build "
                "imports it if your source has an `import` statement for it\n"
            )

    methods = {
        "get_code": get_packed_code,
        "get_data": get_data,
        "exec_module": exec_module,
    }
    for name, method in methods.items():
        setattr(SourceFileLoader, name, method)
    absent.install(source)
    sys.meta_path.append(_NativeFinder())
    sys.dont_write_bytecode = True


class _NativeFinder:
    """Explains why a module that no other finder has found is missing."""

    def find_spec(
        self, name: str, path: Iterable[str] | None, _: object = None
    ) -> None:
        # A caller that only asks expects None.
        if sys._getframe(2).f_code.co_name == "find_spec":
            return
        if name in _missing:
            raise ModuleNotFoundError(_missing[name], name=name)
        problem = f"`{name}` is a native extension, which this program lacks"
        last = name.rpartition(".")[2]
        for directory in path or sys.path:
            if files.is_native(directory, last):
                raise ModuleNotFoundError(problem, name=name)


def forget(is_chosen: Callable[[str, str], bool]) -> None:
    """Makes modules run again at their next import, except the standard library's."""
    for name, module in [*sys.modules.items()]:
        path = getattr(module, "__dict__", {}).get("__file__") or ""
        package = name.partition(".")[0]
        is_standard = package in sys.stdlib_module_names and not files.is_in_project(
            path
        )
        if not is_standard and package != "wit_world" and is_chosen(name, path):
            del sys.modules[name]
            parent, _, last = name.rpartition(".")
            getattr(sys.modules.get(parent), "__dict__", {}).pop(last, None)


def preload(entry: str | None, modules: list[str], also: Iterable[str] = ()) -> None:
    _scanned.clear()
    for name in modules:
        importlib.import_module(name)
    if entry:
        _follow(entry, [], is_certain=True)
    for path in files.project_files(".py"):
        root = max((r for r in sys.path if path.startswith(r + "/")), key=len)
        name = path[len(root) + 1 : -3].removesuffix("/__init__").replace("/", ".")
        if not re.search(r"(^|\.)(tests?|test_\w+|conftest|setup|docs)(\.|$)", name):
            with contextlib.suppress(SyntaxError):
                _scan(name, is_certain=False)
    for name in also:
        _follow(name, [], is_certain=False)
        for value in [*vars(sys.modules.get(name, os)).values()]:
            _follow_string(value)
    for library, late in LATE_IMPORTS.items():
        for name in late if library in sys.modules else []:
            _follow(name, [], is_certain=False)


def _follow(module: str, names: list[str], *, is_certain: bool) -> None:
    """Handles `from module import names`, which is certain if it has no condition."""
    parts = module.split(".")
    own = [".".join(parts[: count + 1]) for count in range(len(parts))]
    own += [f"{module}.{name}" for name in names]
    if parts[0] != __package__ and any(map(source, own)):
        for name in own:
            _scan(name, is_certain=is_certain)
        return
    earlier = set(sys.modules)
    try:
        __import__(module, fromlist=names)
    except (Exception, SystemExit) as error:
        # Some modules need the application's settings. The instance imports them again.
        forget(lambda name, _: name not in earlier and _is_orphan(name))
        if is_certain and isinstance(error, ImportError):
            if reason := _reason(error):
                files.remark(f"the program imports {module}, but {reason}", "problem")
            raise
    finally:
        absent.hide()


def _is_orphan(module: str) -> bool:
    """A package that is imported again would lack the attribute for such a module."""
    parent = module.rpartition(".")[0]
    return bool(parent) and (parent not in sys.modules or _is_orphan(parent))


def _reason(error: BaseException | None) -> str | None:
    """Finds a missing extension among an error's causes."""
    while error:
        name = getattr(error, "name", "")
        member = f"{name}.{getattr(error, 'name_from', '')}"
        if isinstance(error, ImportError) and (name in _missing or member in _missing):
            return _missing.get(member) or _missing[name]
        error = error.__cause__ or error.__context__
    return None


def _follow_string(text: object) -> None:
    if not (isinstance(text, str) and DOTTED_NAME.fullmatch(text)) or "__" in text:
        return
    for name in (text, text.rpartition(".")[0]):
        # Otherwise `code.html` would name a module.
        if "." in name and source(name, sys.path):
            return _follow(name, [], is_certain=False)


def _scan(module: str, *, is_certain: bool) -> None:
    path = source(module)
    if path is None or path in _scanned:
        return
    _scanned.add(path)
    with open(path, "rb") as file:
        tree = ast.parse(file.read(), path)
    _compiled[path] = compile(tree, path, "exec", dont_inherit=True)
    package = module if path.endswith("/__init__.py") else module.rpartition(".")[0]
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            for alias in node.names:
                _follow(alias.name, [], is_certain=is_certain and node in tree.body)
        elif isinstance(node, ast.Constant) and files.IS_STAGED:
            _follow_string(node.value)
        elif isinstance(node, ast.ImportFrom) and (package or not node.level):
            relative = "." * node.level + (node.module or "")
            _follow(
                importlib.util.resolve_name(relative, package),
                [alias.name for alias in node.names],
                is_certain=is_certain and node in tree.body,
            )


def source(module: str, roots: list[str] | None = None) -> str | None:
    """Returns a module's file. By default, it looks only in the project."""
    roots = roots or [root for root in sys.path if files.is_in_project(root + "/")]
    bases = (f"{root}/{module.replace('.', '/')}" for root in roots)
    paths = (base + end for base in bases for end in ("/__init__.py", ".py"))
    return next(filter(files.is_file, paths), None)
