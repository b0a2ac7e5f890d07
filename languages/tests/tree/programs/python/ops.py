"""Runs each argument as an operation on files, and prints a line for it. ../../README.md lists the operations."""

import errno
import fcntl
import os
import pwd
import signal
import socket
import stat
import sys
import tempfile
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


def processor_time() -> str:
    before = time.process_time()
    time.sleep(1)
    return "with sleep" if time.process_time() - before > 0.95 else "without sleep"


def catch(name: str) -> str:
    caught: list[int] = []
    signal.signal(signal.Signals[f"SIG{name}"], lambda number, _: caught.append(number))
    os.kill(os.getpid(), signal.Signals[f"SIG{name}"])
    while not caught:
        time.sleep(0.02)
    return "caught"


def local_time(seconds: str) -> str:
    time.tzset()
    return time.strftime("%H:%M", time.localtime(int(seconds)))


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
    "user": lambda: f"{os.getuid()} {os.getgid()}",
    "username": lambda: pwd.getpwuid(os.getuid()).pw_name,
    "home": lambda: str(Path.home()),
    "variable": lambda name: os.environ.get(name, "none"),
    "hostname": socket.gethostname,
    "processors": lambda: str(os.cpu_count()),
    "cputime": processor_time,
    "pid": lambda: str(os.getpid()),
    "tempdir": tempfile.gettempdir,
    "localtime": local_time,
    "umask": lambda mask: f"{os.umask(int(mask, 8)):o}",
    "chmod": lambda path, mode: os.chmod(path, int(mode, 8)),
    "chown": lambda path, user: os.chown(path, int(user), -1),
    "mode": lambda path: f"{stat.S_IMODE(os.stat(path).st_mode):o}",
    "owner": lambda path: f"{os.stat(path).st_uid} {os.stat(path).st_gid}",
    "raise": lambda name: os.kill(os.getpid(), signal.Signals[f"SIG{name}"]),
    "catch": catch,
}

if __name__ == "__main__":
    for operation in sys.argv[1:]:
        verb, *words = operation.split(" ")
        try:
            answer = OPERATIONS[verb](*words)
        except OSError as error:
            answer = errno.errorcode.get(error.errno or 0, str(error))
        print("ok" if answer is None else answer, flush=True)
