"""Runs each argument as an operation on files, and prints a line for it. ../../README.md lists the operations."""

import errno
import fcntl
import os
import stat
import sys
import time
from collections.abc import Callable
from pathlib import Path

LOCKS = {
    "shared": fcntl.LOCK_SH | fcntl.LOCK_NB,
    "exclusive": fcntl.LOCK_EX | fcntl.LOCK_NB,
    "wait": fcntl.LOCK_EX,
    "unlock": fcntl.LOCK_UN,
}

files: dict[str, int] = {}


def read(path: str) -> str:
    with open(path) as file:
        return file.read()


def write(path: str, flags: int, text: str) -> None:
    with open(os.open(path, os.O_WRONLY | flags), "w") as file:
        file.write(text)


def names(path: str) -> str:
    entries = [entry.name + "/" * entry.is_dir(follow_symlinks=False) for entry in os.scandir(path)]
    return " ".join(["names", *entries])


def describe(status: os.stat_result) -> str:
    if stat.S_ISDIR(status.st_mode):
        return "directory"
    return "link" if stat.S_ISLNK(status.st_mode) else f"file {status.st_size}"


def empty(path: str) -> None:
    with open(path, "r+") as file:
        file.truncate(0)


def wait_for(path: str) -> None:
    while not Path(path).exists():
        time.sleep(0.02)


OPERATIONS: dict[str, Callable[..., str | None]] = {
    "read": read,
    "list": names,
    "stat": lambda path: describe(os.stat(path)),
    "lstat": lambda path: describe(os.lstat(path)),
    "same": lambda one, other: "yes" if os.path.samefile(one, other) else "no",
    "readlink": os.readlink,
    "cwd": os.getcwd,
    "write": lambda path, text: write(path, os.O_CREAT | os.O_TRUNC, text),
    "append": lambda path, text: write(path, os.O_APPEND, text),
    "create": lambda path: write(path, os.O_CREAT | os.O_EXCL, ""),
    "empty": empty,
    "mkdir": os.mkdir,
    "rmdir": os.rmdir,
    "unlink": os.unlink,
    "rename": os.rename,
    "link": os.link,
    "symlink": os.symlink,
    "chdir": os.chdir,
    "open": lambda name, path: files.update({name: os.open(path, os.O_RDWR | os.O_CREAT)}),
    "close": lambda name: os.close(files.pop(name)),
    "flock": lambda name, mode: fcntl.flock(files[name], LOCKS[mode]),
    "lockf": lambda name, mode, start, length: fcntl.lockf(files[name], LOCKS[mode], int(length), int(start)),
    "await": wait_for,
}

if __name__ == "__main__":
    for operation in sys.argv[1:]:
        verb, *words = operation.split(" ")
        try:
            answer = OPERATIONS[verb](*words)
        except OSError as error:
            answer = errno.errorcode.get(error.errno or 0, str(error))
        print("ok" if answer is None else answer, flush=True)
