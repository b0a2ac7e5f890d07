# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Packs modules and data files into the program, and serves them at their build paths."""

import errno
import glob
import io
import os
import stat
import sys
import tempfile
import time
import zlib
from collections.abc import Callable, Iterator
from typing import Any, Self, cast

PROJECT = os.path.dirname(os.path.dirname(__file__))
STANDARD = "/python"
# Other files of the project may hold secrets, which must not get into the image.
DATA_DIRECTORIES = {"migrations", "static", "templates"}
# Directories that are left out at the top of the module path, and names left out anywhere.
TOOLS = {"componentize_py", "mypy", "mypyc", "pip", "setuptools", "node_modules"}
TOOLS |= {"ensurepip", "idlelib", "pydoc_data", "test", "tkinter", "turtledemo"}
UNUSED = ("__pycache__", ".so", ".dylib", ".pyd", ".exe", ".pyi", ".pyc")
BUILT_AT = int(time.time())

# Whether the build is over.
is_mounted = False
# The size and the compressed content of each file.
_files: dict[str, tuple[int, bytes]] = {}
_directories: dict[str, set[str]] = {}


def is_in_project(path: str) -> bool:
    return path.startswith(PROJECT + "/")


def pack(patterns: list[str]) -> None:
    loaded = {
        getattr(m, "__dict__", {}).get("__file__") for m in [*sys.modules.values()]
    }
    for root in filter(os.path.isdir, set(sys.path)):
        for path in _walk(root, TOOLS):
            if is_in_project(path):
                if path.endswith(".py") or DATA_DIRECTORIES & set(path.split("/")):
                    _add(path)
            elif root != STANDARD or path not in loaded:
                _add(path)
    for pattern in patterns:
        found = glob.glob(f"{PROJECT}/{pattern}", recursive=True)
        if not found:
            raise ValueError(
                f"pyproject.toml: `{pattern}` in `include` matches nothing"
            )
        for match in found:
            for path in _walk(match, set()) if os.path.isdir(match) else [match]:
                _add(path)


def mount() -> None:
    global is_mounted
    is_mounted = sys.dont_write_bytecode = True


def install() -> None:
    """Replaces the functions, also in modules that have already imported them."""
    overlays = {
        id(overlay.real): overlay
        for overlay in (
            _Overlay(open, _open),
            _Overlay(os.open, _open_descriptor),
            _Overlay(os.stat, _stat),
            _Overlay(os.lstat, _stat),
            _Overlay(os.listdir, _listdir),
            _Overlay(os.scandir, _Entries),
            _Overlay(os.access, lambda _, mode, **__: not mode & os.W_OK),
        )
    }
    for names in map(vars, sys.modules.values()):
        names.update(
            {k: overlays[id(v)] for k, v in names.items() if id(v) in overlays}
        )


def _walk(directory: str, skipped: set[str]) -> Iterator[str]:
    for entry in list(os.scandir(directory)):
        if entry.name in skipped or entry.name[0] == "." or entry.name.endswith(UNUSED):
            continue
        if not entry.is_dir(follow_symlinks=False):
            if not entry.is_symlink() or os.path.isfile(entry.path):
                yield entry.path
        elif not os.path.exists(f"{entry.path}/pyvenv.cfg"):
            yield from _walk(entry.path, set())


def _add(path: str) -> None:
    path = os.path.normpath(path)
    with open(path, "rb", buffering=0) as file:
        content = file.read()
    _files[path] = len(content), zlib.compress(content, 1)
    while path.count("/") > 1:
        path, _, name = path.rpartition("/")
        _directories.setdefault(path, set()).add(name)


class _Overlay:
    """Calls one of two functions, by path. Like a built-in, it never becomes a method."""

    def __init__(self, real: Callable[..., Any], packed: Callable[..., Any]) -> None:
        self.real, self.packed, self.__name__ = real, packed, real.__name__

    def __call__(self, *args: Any, **options: Any) -> Any:
        if not (is_mounted and args and isinstance(args[0], (str, os.PathLike))):
            return self.real(*args, **options)
        given = os.fsdecode(args[0])
        path = _absolute(given)
        is_packed = path in _files or path in _directories
        if is_packed and given and options.get("dir_fd") is None:
            if path == os.path.abspath(given) or not _is_in_container(given):
                return self.packed(given, *args[1:], **options)
        elif is_in_project(given):
            reason = "Not in the program (see `include` in [tool.dhow])"
            raise FileNotFoundError(errno.ENOENT, reason, given)
        return self.real(*args, **options)


def _absolute(path: str) -> str:
    """The project also appears at the root, which is the working directory."""
    path = os.path.abspath(path)
    if path in _files or path in _directories:
        return path
    return os.path.normpath(PROJECT + path)


def _is_in_container(path: str) -> bool:
    try:
        cast(_Overlay, os.stat).real(path)
    except OSError:
        return False
    return True


def _open(
    path: str,
    mode: str = "r",
    buffering: int = -1,
    encoding: str | None = None,
    errors: str | None = None,
    newline: str | None = None,
    *_: object,
    **__: object,
) -> io.IOBase:
    if _absolute(path) in _directories:
        raise OSError(errno.EISDIR, "Is a directory", path)
    if set(mode) - set("rbt"):
        raise OSError(errno.EROFS, "The program's own files are read-only", path)
    file = io.BytesIO(zlib.decompress(_files[_absolute(path)][1]))
    file.name = path
    return file if "b" in mode else io.TextIOWrapper(file, encoding, errors, newline)


def _open_descriptor(path: str, flags: int, *_: object, **__: object) -> int:
    """Opens a temporary copy, because only a real file has a descriptor."""
    mode = "wb" if flags & os.O_WRONLY else "rb"
    with _open(path, mode) as file, tempfile.NamedTemporaryFile() as copy:
        with open(copy.name, "wb") as writer:
            writer.write(file.read())
        os.utime(copy.name, (BUILT_AT, BUILT_AT))
        return os.open(copy.name, flags)


def _stat(path: str, **_: object) -> os.stat_result:
    path = _absolute(path)
    mode, size = stat.S_IFDIR | 0o555, 0
    if path in _files:
        mode, size = stat.S_IFREG | 0o444, _files[path][0]
    times = (BUILT_AT,) * 3 + (float(BUILT_AT),) * 3 + (BUILT_AT * 10**9,) * 3
    return os.stat_result((mode, abs(hash(path)), 0, 1, 0, 0, size, *times))


def _listdir(path: str) -> list[str]:
    if _absolute(path) in _files:
        raise OSError(errno.ENOTDIR, "Not a directory", path)
    return sorted(_directories[_absolute(path)])


class _Entry:
    def __init__(self, directory: str, name: str) -> None:
        self.name, self.path = name, os.path.join(directory, name)

    def __fspath__(self) -> str:
        return self.path

    def is_dir(self, **_: object) -> bool:
        return _absolute(self.path) in _directories

    def is_file(self, **_: object) -> bool:
        return not self.is_dir()

    def is_symlink(self) -> bool:
        return False

    is_junction = is_symlink

    def stat(self, **_: object) -> os.stat_result:
        return _stat(self.path)


class _Entries(Iterator[_Entry]):
    def __init__(self, path: str) -> None:
        self.entries = (_Entry(path, name) for name in _listdir(path))
        self.close = self.entries.close

    def __next__(self) -> _Entry:
        return next(self.entries)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
