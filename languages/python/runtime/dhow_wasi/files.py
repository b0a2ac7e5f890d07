# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Packs modules and data files into the program, and serves them at their build paths."""

import abc
import contextlib
import errno
import functools
import gc
import glob
import io
import json
import operator
import os
import stat
import sys
import tempfile
import time
import zlib
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import Any, Self, cast

from .accounts import OWN_ID, owning
from .builtin_types import replace_methods

ADAPTER = os.path.dirname(os.path.dirname(__file__))
# Whether `dhow build` has added the adapter, and has chosen the files to pack.
IS_STAGED = os.path.exists(f"{ADAPTER}/program.json")
PROJECT = "/app" if IS_STAGED else ADAPTER
STANDARD = "/python"
# Other files of the project may hold secrets, which must not get into the image.
DATA_DIRECTORIES = {"migrations", "static", "templates"}
# Directories that are left out at the top of the module path, and names left out anywhere.
TOOLS = {"componentize_py", "mypy", "mypyc", "pip", "setuptools", "node_modules"}
TOOLS |= {"ensurepip", "idlelib", "pydoc_data", "test", "tkinter", "turtledemo"}
UNUSED = ("__pycache__", ".so", ".dylib", ".pyd", ".exe", ".pyi", ".pyc", ".po")
# The ending of an extension that componentize-py has linked into the program.
LINKED = ".cpython-314-wasm32-wasi.so"
# The functions that change a file without opening it, and the positions of such paths.
CHANGES = {
    **{name: {"path": 0} for name in ("remove", "truncate", "unlink", "utime")},
    **{name: {"src": 0, "dst": 1} for name in ("link", "rename", "replace")},
    "symlink": {"dst": 1},
}
RAW_FILE = io.FileIO
BUILT_AT = int(time.time())
_BUILD_DIRECTORIES = tuple(filter(None, sys.path))

try:
    from wit_world.imports.environment import initial_cwd as _initial_cwd
except ImportError:
    # A project may have its own world.
    def _initial_cwd() -> str | None:
        return None


# Whether the build is over.
is_mounted = False
# Whether this is the container's only instance. Others would not see a file's change.
is_command = False
# Whether `/` stands in for the project's directory, which a read-only root lacks.
_is_project_at_root = False
_libc_chdir = os.chdir
# `install` would replace these functions if they were globals.
_libc = SimpleNamespace(
    lstat=os.lstat, rmdir=os.rmdir, stat=os.stat, stat_entry=os.DirEntry.stat
)
# The size and the compressed content of each file.
_files: dict[str, tuple[int, bytes]] = {}
_directories: dict[str, set[str]] = {}
# The paths that the build has looked for outside the program.
missed: set[str] = set()
# The paths of native extensions, without their suffixes.
_native: set[str] = set()
# The modification times of the files that stay out because Git ignores them.
_withheld: dict[str, int] = {}
_mask = 0o022


def is_in_project(path: str) -> bool:
    return path.startswith(PROJECT + "/")


def is_withheld(path: str) -> bool:
    """A file that has changed since `dhow build` listed it is a build product."""
    listed = _withheld.get(os.path.normpath(path).removeprefix(PROJECT + "/"))
    return listed is not None and listed == os.stat(path).st_mtime_ns


def is_file(path: str) -> bool:
    """Like `os.path.isfile`, but adds nothing to `missed`."""
    if IS_STAGED and is_in_project(path):
        return path in _files
    return os.path.isfile(path) and not is_withheld(path)


def is_packed(path: str) -> bool:
    return _absolute(path) in _files and not _is_in_container(path)


def is_copy(descriptor: int) -> bool:
    """Whether the descriptor is of a packed file, and so of a copy that no one shares."""
    status = os.fstat(descriptor)
    return not status.st_nlink and status.st_mtime == BUILT_AT


def is_native(directory: str, name: str) -> bool:
    """Whether a package has the module as a native extension."""
    if not is_mounted and not is_in_project(directory + "/"):
        names = os.listdir(directory) if os.path.isdir(directory) else []
        return any(n.startswith(f"{name}.") and n.endswith(".so") for n in names)
    return f"{directory}/{name}" in _native


def locate(path: str) -> str:
    """Returns the absolute path of the file that `open` would read."""
    return os.path.abspath(path) if _is_in_container(path) else _absolute(path)


def remark(text: str, name: str = "remarks") -> None:
    """Leaves a line for the build to print, because componentize-py drops the output."""
    if IS_STAGED:
        with open(f"{ADAPTER}/{name}.txt", "a", encoding="utf-8") as file:
            print(text, file=file)


def flush_all() -> None:
    """Flushes the files that a command has left open, as the interpreter's end would."""
    for item in [*gc.get_objects(), sys.stdout, sys.stderr]:
        if issubclass(type(item), io.IOBase):
            with contextlib.suppress(Exception):
                item.flush()


def project_files(*suffixes: str) -> list[str]:
    return sorted(p for p in _files if is_in_project(p) and p.endswith(suffixes))


def pack(patterns: list[str]) -> None:
    loaded = {
        getattr(m, "__dict__", {}).get("__file__") for m in [*sys.modules.values()]
    }
    roots = filter(_is_in_container, set(sys.path))
    skipped = {
        root: {"app"} if IS_STAGED and root == ADAPTER else TOOLS for root in roots
    }
    # Adding a file hides its real directory.
    for path in [p for root in skipped for p in _walk(root, skipped[root])]:
        if is_in_project(path):
            if path.endswith(".py") or DATA_DIRECTORIES & set(path.split("/")):
                _add(path)
        elif not path.startswith(STANDARD + "/") or path not in loaded:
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
    _withheld.clear()


def mount() -> None:
    global is_mounted, _is_project_at_root
    is_mounted = True
    if IS_STAGED:
        # In a read-only container, relative paths still reach the packed files from `/`.
        with contextlib.suppress(OSError):
            cast(_Overlay, os.mkdir).real(PROJECT)
    directory = _initial_cwd() or os.environ.get("PWD", PROJECT if IS_STAGED else "/")
    try:
        _libc_chdir(directory)
    except OSError:
        _is_project_at_root = directory == PROJECT


def _chdir(path: Any) -> None:
    """wasi-libc would keep the `..` and the links of the path for `getcwd`."""
    _libc_chdir(path)
    _libc_chdir(os.path.realpath(os.getcwd()))


def _stat_target(path: Any, **options: Any) -> os.stat_result:
    """wasi-libc follows a link for every field but `st_ino`, which `samefile` compares."""
    found: os.stat_result = _libc.stat(path, **options)
    may_follow = options.get("follow_symlinks", True) and not isinstance(path, int)
    is_plain = may_follow and options.get("dir_fd") is None
    if is_plain and stat.S_ISLNK(_libc.lstat(path).st_mode):
        found = _libc.stat(os.path.realpath(path))
    return found


def _stat_entry(entry: Any, *, follow_symlinks: bool = True) -> Any:
    if follow_symlinks and entry.is_symlink():
        return _stat_target(entry.path)
    return _libc.stat_entry(entry, follow_symlinks=follow_symlinks)


def install(roots: list[str]) -> None:
    """Replaces the functions, also in modules that have already imported them."""
    if IS_STAGED:
        _directories[PROJECT] = set()
        for path in _walk(ADAPTER + PROJECT, set(), is_chosen=True):
            _add(path, path.removeprefix(ADAPTER))
        at = sys.path.index(ADAPTER) + 1
        sys.path[at:at] = [os.path.normpath(f"{PROJECT}/{root}") for root in roots]
    elif os.path.exists(listing := f"{PROJECT}/.dhow/withheld.json"):
        with open(listing, "rb") as file:
            _withheld.update(json.load(file))
    overlays: dict[int, Any] = {
        id(overlay.replaced): overlay
        for overlay in (
            _Overlay(open, _open),
            _Overlay(_reading_by_default(os.open), _open_descriptor, os.open),
            _Overlay(owning(_stat_target), _stat, os.stat),
            _Overlay(owning(os.lstat), _stat, os.lstat),
            _Overlay(os.listdir, _listdir),
            _Overlay(os.scandir, _Entries),
            _Overlay(os.mkdir, _mkdir),
            _Overlay(os.rmdir, _rmdir),
            _Overlay(os.access, lambda _, mode, **__: not mode & os.W_OK),
        )
    }
    for name, paths in CHANGES.items():
        real = getattr(os, name)
        overlays[id(real)] = staticmethod(functools.wraps(real)(_changing(real, paths)))
    overlays[id(os.fstat)] = staticmethod(owning(os.fstat))
    for kind in ("dir_fd", "effective_ids", "fd", "follow_symlinks"):
        capable = getattr(os, f"supports_{kind}")
        capable |= {overlays[id(it)] for it in capable if id(it) in overlays}
    vars(os).update(chdir=_chdir, fchmod=_fchmod, umask=_umask)
    vars(os)["chmod"] = staticmethod(_chmod)
    os.supports_dir_fd.add(os.chmod)
    os.supports_fd.add(os.chmod)
    vars(io)["FileIO"] = FileIO
    replace_methods(os.DirEntry, {"stat": owning(_stat_entry)})
    for names in map(vars, sys.modules.values()):
        names.update(
            {k: overlays[id(v)] for k, v in names.items() if id(v) in overlays}
        )


def _reading_by_default(real: Callable[..., int]) -> Callable[..., int]:
    """Programs leave `O_RDONLY` out because it is 0 on Linux, but wasi-libc requires it."""

    def open_descriptor(path: Any, flags: int, *args: Any, **options: Any) -> int:
        access = 0 if flags & os.O_ACCMODE else os.O_RDONLY
        return real(path, flags | access, *args, **options)

    return open_descriptor


def _changing(real: Callable[..., Any], paths: dict[str, int]) -> Callable[..., Any]:
    def change(*args: Any, **options: Any) -> Any:
        if all(options[name] is None for name in options if name.endswith("dir_fd")):
            for name, at in paths.items():
                path = args[at] if at < len(args) else options.get(name)
                if not isinstance(path, (str, os.PathLike)):
                    continue
                # This is overlayfs's answer, on which `shutil.move` copies the directory.
                is_renamed = real.__name__ in ("rename", "replace")
                if is_renamed and os.path.abspath(path) in _directories:
                    raise OSError(errno.EXDEV, os.strerror(errno.EXDEV), path)
                _unpack(os.fsdecode(path))
        return real(*args, **options)

    return change


def _unpack(given: str) -> None:
    """Moves a packed file into the container, where the program can change it."""
    path = os.path.abspath(given)
    if path not in _files:
        return
    # A volume's file may be newer, and the program has read the packed one in its place.
    if not (is_command and is_in_project(path)) or _is_in_container(path):
        raise OSError(errno.EROFS, "The program's own files are read-only", given)
    packed = _files.pop(path)
    try:
        with open(path, "xb") as file:
            file.write(zlib.decompress(packed[1]))
    except OSError:
        _files[path] = packed
        raise
    folder, name = os.path.split(path)
    _directories[folder].remove(name)


def _walk(
    directory: str, skipped: set[str], *, is_chosen: bool = False
) -> Iterator[str]:
    for entry in list(os.scandir(directory)):
        if entry.name.endswith(".so"):
            _native.add(f"{directory}/{entry.name.partition('.')[0]}")
        is_unused = entry.name[0] == "." or entry.name.endswith(UNUSED)
        is_unused &= not entry.name.endswith(LINKED)
        if entry.name in skipped or (is_unused and not is_chosen):
            continue
        if not entry.is_dir(follow_symlinks=False):
            if not entry.is_symlink() or os.path.isfile(entry.path):
                yield entry.path
        elif not os.path.exists(f"{entry.path}/pyvenv.cfg"):
            yield from _walk(entry.path, set(), is_chosen=is_chosen)


def _add(source: str, target: str | None = None) -> None:
    if is_withheld(source):
        return
    path = os.path.normpath(target or source)
    with open(source, "rb", buffering=0) as file:
        # An import only needs to find it.
        content = b"" if path.endswith(LINKED) else file.read()
    _files[path] = len(content), zlib.compress(content, 1)
    while path.count("/") > 1:
        path, _, name = path.rpartition("/")
        _directories.setdefault(path, set()).add(name)


class _Overlay:
    """Calls one of two functions, by path. Like a built-in, it never becomes a method."""

    def __init__(
        self, real: Callable[..., Any], packed: Callable[..., Any], replaced: Any = None
    ) -> None:
        self.real, self.packed = real, packed
        self.replaced = replaced or real
        self.__name__ = self.replaced.__name__

    def __call__(self, *args: Any, **options: Any) -> Any:
        is_active = is_mounted or IS_STAGED
        keyword = "file" if self.packed is _open else "path"
        if not args and keyword in options:
            args = (options.pop(keyword),)
        if not (is_active and args and isinstance(args[0], (str, os.PathLike))):
            return self.real(*args, **options)
        given = os.fsdecode(args[0])
        # wasi-libc takes an empty path for the working directory.
        if is_mounted and not given:
            if self.__name__ == "access":
                return False
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), given)
        if self.writes(*args[1:], **options):
            _unpack(given)
        path = _absolute(given)
        is_packed = path in _files or path in _directories
        if is_packed and given and options.get("dir_fd") is None:
            # A relative path can name a new file or directory in the container.
            if path == os.path.abspath(given) or not (
                self.creates(*args[1:], **options) or _is_in_container(given)
            ):
                return self.packed(given, *args[1:], **options)
        elif not is_mounted and not given.startswith(_BUILD_DIRECTORIES):
            missed.add(given)
        elif is_in_project(os.path.abspath(given)) and options.get("dir_fd") is None:
            return self._in_project(given, *args[1:], **options)
        return self.real(*args, **options)

    def writes(self, mode: Any = "r", *_: object, **options: Any) -> bool:
        if self.packed is _open_descriptor and options.get("dir_fd") is None:
            return bool(options.get("flags", mode) & os.O_WRONLY)
        return self.packed is _open and not set(str(mode)).isdisjoint("aw+")

    def creates(self, mode: object = "r", *_: object, **options: object) -> bool:
        if self.packed is _open_descriptor:
            return bool(cast(int, options.get("flags", mode)) & os.O_CREAT)
        return self.packed is _mkdir or (self.packed is _open and "r" not in str(mode))

    def _in_project(self, path: str, *args: Any, **options: Any) -> Any:
        """New files go into the container, where their directory may not exist yet."""
        parent = os.path.dirname(os.path.abspath(path))
        if parent in _directories and self.creates(*args, **options):
            for count in range(2, parent.count("/") + 2):
                with contextlib.suppress(FileExistsError):
                    cast(_Overlay, os.mkdir).real("/".join(parent.split("/")[:count]))
        try:
            return self.real(path, *args, **options)
        except FileNotFoundError:
            table = "[app] in dhow.toml" if IS_STAGED else "[tool.dhow]"
            reason = f"No such file or directory (to pack it, see `include` of {table})"
            raise FileNotFoundError(errno.ENOENT, reason, path) from None


def _absolute(path: str) -> str:
    """The project also appears at the root, which can be the working directory."""
    path = os.path.abspath(path)
    if path in _files or path in _directories:
        return path
    return os.path.normpath(PROJECT + path)


def _is_in_container(path: str) -> bool:
    if _is_project_at_root and not os.path.isabs(path) and os.path.abspath(path) == "/":
        return False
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
    if _absolute(path) in _directories and _is_in_container(path):
        return cast(int, cast(_Overlay, os.open).real(path, flags))
    mode = "wb" if flags & os.O_WRONLY else "rb"
    with _open(path, mode) as file, tempfile.NamedTemporaryFile() as copy:
        with open(copy.name, "wb") as writer:
            writer.write(file.read())
        os.utime(copy.name, (BUILT_AT, BUILT_AT))
        return os.open(copy.name, flags)


def _chmod(path: Any, mode: int, **options: Any) -> None:
    """It has no effect, because WASI has no modes. An error would stop `shutil.copy`."""
    operator.index(mode)
    os.stat(path, **options)


def _fchmod(fd: int, mode: int) -> None:
    _chmod(fd, mode)


def _umask(mask: int, /) -> int:
    global _mask
    previous, _mask = _mask, mask & 0o777
    return previous


def _mkdir(path: str, *_: object, **__: object) -> None:
    raise OSError(errno.EEXIST, os.strerror(errno.EEXIST), path)


def _rmdir(given: str, **_: object) -> None:
    path = _absolute(given)
    if _listdir(given):
        raise OSError(errno.ENOTEMPTY, os.strerror(errno.ENOTEMPTY), given)
    if not (is_command and is_in_project(path)):
        raise OSError(errno.EROFS, "The program's own files are read-only", given)
    with contextlib.suppress(FileNotFoundError):
        _libc.rmdir(path)
    del _directories[path]
    folder, name = os.path.split(path)
    _directories[folder].remove(name)


def _stat(path: str, **_: object) -> os.stat_result:
    path = _absolute(path)
    mode, size = stat.S_IFDIR | 0o555, 0
    if path in _files:
        mode, size = stat.S_IFREG | 0o444, _files[path][0]
    times = (BUILT_AT,) * 3 + (float(BUILT_AT),) * 3 + (BUILT_AT * 10**9,) * 3
    return os.stat_result((mode, abs(hash(path)), 0, 1, OWN_ID, OWN_ID, size, *times))


def _listdir(path: str) -> list[str]:
    if _absolute(path) in _files:
        raise OSError(errno.ENOTDIR, "Not a directory", path)
    names = _directories[_absolute(path)]
    is_shared = is_mounted and is_in_project(os.path.abspath(path) + "/")
    if is_shared and _is_in_container(path):
        names = names.union(cast(_Overlay, os.listdir).real(path))
    return sorted(names)


class _FileType(abc.ABCMeta):
    """Counts the interpreter's own raw files as instances of `FileIO`."""

    def __subclasscheck__(cls, other: type) -> bool:
        return type.__subclasscheck__(RAW_FILE if cls is FileIO else cls, other)

    def __instancecheck__(cls, value: object) -> bool:
        return issubclass(value.__class__, cls)


class FileIO(io.FileIO, metaclass=_FileType):
    """The original would miss the packed files, because it does not call `os.open`."""

    def __init__(
        self, file: Any, mode: str = "r", closefd: bool = True, opener: Any = None
    ) -> None:
        super().__init__(file, mode, closefd, opener or os.open)


class _Entry:
    def __init__(self, directory: str, name: str) -> None:
        self.name, self.path = name, os.path.join(directory, name)

    def __fspath__(self) -> str:
        return self.path

    def is_dir(self, **_: object) -> bool:
        return os.path.isdir(self.path)

    def is_file(self, **_: object) -> bool:
        return not self.is_dir()

    def is_symlink(self) -> bool:
        return False

    is_junction = is_symlink

    def stat(self, **_: object) -> os.stat_result:
        return os.stat(self.path)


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
