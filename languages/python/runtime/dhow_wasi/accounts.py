# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""The modules `pwd` and `grp`, and the identifiers in `os`.

WASI has no users. The program is the first process of a container, and its user owns every
file. That user is not root, whom libraries refuse, or try to give up.
"""

import errno
import functools
import operator
import os
import posix
import sys
from collections.abc import Callable
from types import ModuleType
from typing import Any, NamedTuple

HOME = "/"
# The ID of the user and of the group.
OWN_ID = 1
NAMES = {0: "root", OWN_ID: "daemon"}


class User(NamedTuple):
    pw_name: str
    pw_passwd: str
    pw_uid: int
    pw_gid: int
    pw_gecos: str
    pw_dir: str
    pw_shell: str


class Group(NamedTuple):
    gr_name: str
    gr_passwd: str
    gr_gid: int
    gr_mem: list[str]


def install() -> None:
    users = [User(it, "x", n, n, it, HOME, "/sbin/nologin") for n, it in NAMES.items()]
    pwd = sys.modules["pwd"] = ModuleType("pwd")
    vars(pwd).update(getpwnam=_lookup(users, 0), getpwuid=_lookup(users, 2))
    vars(pwd).update(getpwall=users.copy, struct_passwd=User)
    groups = [Group(name, "x", number, []) for number, name in NAMES.items()]
    grp = sys.modules["grp"] = ModuleType("grp")
    vars(grp).update(getgrnam=_lookup(groups, 0), getgrgid=_lookup(groups, 2))
    vars(grp).update(getgrall=groups.copy, struct_group=Group)
    functions: dict[str, Callable[..., object]] = {
        **dict.fromkeys(("getegid", "geteuid", "getgid", "getuid"), lambda: OWN_ID),
        "getgroups": lambda: [OWN_ID],
        "getpid": lambda: 1,
        "getppid": lambda: 0,
        "chown": _chown,
        "fchown": _chown,
        "lchown": _lchown,
    }
    vars(os)["__all__"] += [name for name in functions if name not in vars(os)]
    for name, function in functions.items():
        vars(os)[name] = vars(posix)[name] = staticmethod(function)
    for capable in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
        capable.add(os.chown)
    resume()


def resume() -> None:
    os.environ.setdefault("HOME", HOME)


def owning(stat: Callable[..., os.stat_result]) -> Callable[..., os.stat_result]:
    """Wraps a function like `os.stat`, for which WASI reports the owner 0."""

    @functools.wraps(stat)
    def owned(*args: Any, **options: Any) -> os.stat_result:
        parts: Any = stat(*args, **options).__reduce__()[1]
        fields, named = parts
        return os.stat_result((*fields[:4], OWN_ID, OWN_ID, *fields[6:]), named)

    return owned


def _lookup(entries: list[Any], field: int) -> Callable[[object], Any]:
    return lambda key: {entry[field]: entry for entry in entries}[key]


def _chown(path: Any, uid: int, gid: int, **options: Any) -> None:
    os.stat(path, **options)
    if not {operator.index(uid), operator.index(gid)} <= {-1, OWN_ID}:
        raise OSError(errno.EPERM, os.strerror(errno.EPERM), path)


def _lchown(path: Any, uid: int, gid: int) -> None:
    _chown(path, uid, gid, follow_symlinks=False)
