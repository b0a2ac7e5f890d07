# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""The modules `pwd` and `grp`, and the identifiers in `os`.

WASI has no users, and reports 0 as the owner of each file. The program is `nobody`, so that
it does not try what only root may do.
"""

import errno
import operator
import os
import sys
from collections.abc import Callable
from types import ModuleType
from typing import Any, NamedTuple

NOBODY = 65534
NAMES = {0: "root", NOBODY: "nobody"}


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
    users = [User(v, "x", k, k, v, "/", "/sbin/nologin") for k, v in NAMES.items()]
    pwd = sys.modules["pwd"] = ModuleType("pwd")
    vars(pwd).update(getpwnam=_lookup(users, 0), getpwuid=_lookup(users, 2))
    vars(pwd).update(getpwall=users.copy, struct_passwd=User)
    groups = [Group(name, "x", number, []) for number, name in NAMES.items()]
    grp = sys.modules["grp"] = ModuleType("grp")
    vars(grp).update(getgrnam=_lookup(groups, 0), getgrgid=_lookup(groups, 2))
    vars(grp).update(getgrall=groups.copy, struct_group=Group)
    for name in ("getegid", "geteuid", "getgid", "getuid"):
        vars(os)[name] = lambda: NOBODY
    vars(os).update(getgroups=lambda: [NOBODY], getppid=lambda: 0)
    vars(os).update(chown=_chown, fchown=_chown, lchown=_lchown)


def _lookup(entries: list[Any], field: int) -> Callable[[object], Any]:
    return lambda key: {entry[field]: entry for entry in entries}[key]


def _chown(path: Any, uid: int, gid: int, **options: Any) -> None:
    os.stat(path, **options)
    if not {operator.index(uid), operator.index(gid)} <= {-1, *NAMES}:
        raise OSError(errno.EPERM, os.strerror(errno.EPERM), path)


def _lchown(path: Any, uid: int, gid: int) -> None:
    _chown(path, uid, gid, follow_symlinks=False)
