"""Files, processes, and the cache that all projects share."""

import contextlib
import fcntl
import hashlib
import os
import re
import subprocess
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

BUILD = Path(".dhow")
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "dhow/python")
# The version of the interpreter in componentize-py.
PYTHON = "3.14"
NEEDS_C = "needs C for a native extension, which the build does not compile"


class Failure(Exception):
    """Ends the build with its message."""


def read(path: str | Path) -> str:
    return Path(path).read_text("utf-8-sig") if os.path.exists(path) else ""


def say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def package(requirement: str) -> str:
    """Returns the normalized name at the start of a requirement."""
    name = re.split(r"[^\w.-]", requirement.strip(), maxsplit=1)[0]
    return re.sub(r"[-_.]+", "-", name).lower()


def digest(*parts: object) -> str:
    return hashlib.sha256(repr(parts).encode()).hexdigest()[:16]


def output(*command: str | Path, variables: Mapping[str, str] = {}) -> str:
    """Runs a command. If it fails, the exception has its messages."""
    done = subprocess.run(
        command,
        env={**os.environ, **variables},
        capture_output=True,
        encoding="utf-8",
        errors="replace",
        check=False,
    )
    if done.returncode:
        raise Failure(done.stderr.strip().removeprefix("error: "))
    return done.stdout


@contextlib.contextmanager
def exclusively(folder: Path) -> Iterator[None]:
    """Waits until no other build works on this entry of the cache."""
    folder.parent.mkdir(parents=True, exist_ok=True)
    with open(f"{folder}.lock", "w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            say(f"waiting for another build, which makes {folder}")
            fcntl.flock(lock, fcntl.LOCK_EX)
        yield
