# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""The modules `pwd` and `grp`, and the identifiers in `os`.

WASI has no users, and reports 0 as the owner of each file. So the program is the first
process of a container whose user is root, and which has no capabilities.
"""

import errno
import operator
import os
import sys
from collections.abc import Callable
from types import ModuleType
from typing import Any, NamedTuple

from . import fallbacks

HOME = "/"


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
    users = [User("root", "x", 0, 0, "root", HOME, "/sbin/nologin")]
    pwd = sys.modules["pwd"] = ModuleType("pwd")
    vars(pwd).update(getpwnam=_lookup(users, 0), getpwuid=_lookup(users, 2))
    vars(pwd).update(getpwall=users.copy, struct_passwd=User)
    groups = [Group("root", "x", 0, [])]
    grp = sys.modules["grp"] = ModuleType("grp")
    vars(grp).update(getgrnam=_lookup(groups, 0), getgrgid=_lookup(groups, 2))
    vars(grp).update(getgrall=groups.copy, struct_group=Group)
    numbers = ("getegid", "geteuid", "getgid", "getppid", "getuid")
    fallbacks.offer(os, dict.fromkeys(numbers, lambda: 0))
    fallbacks.offer(os, {"getgroups": lambda: [0]})
    fallbacks.offer(os, {"chown": _chown, "fchown": _chown, "lchown": _lchown})
    vars(os)["getpid"] = staticmethod(lambda: 1)
    resume()


def resume() -> None:
    os.environ.setdefault("HOME", HOME)


def _lookup(entries: list[Any], field: int) -> Callable[[object], Any]:
    return lambda key: {entry[field]: entry for entry in entries}[key]


def _chown(path: Any, uid: int, gid: int, **options: Any) -> None:
    os.stat(path, **options)
    if not {operator.index(uid), operator.index(gid)} <= {-1, 0}:
        raise OSError(errno.EPERM, os.strerror(errno.EPERM), path)


def _lchown(path: Any, uid: int, gid: int) -> None:
    _chown(path, uid, gid, follow_symlinks=False)
