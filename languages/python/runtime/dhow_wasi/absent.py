# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Modules and functions of Linux that WASI lacks. They exist, and their calls fail.

An importer that is prepared for ImportError still gets it, because its own fallback works
and these modules do not.
"""

import errno
import functools
import importlib.util
import os
import shutil
import signal
import socket
import sys
from collections.abc import Callable
from importlib.machinery import ModuleSpec
from types import FrameType, ModuleType
from typing import Any, NoReturn

from . import fallbacks

# The functions of `os`, by the error that they report.
OS_FUNCTIONS = {
    errno.ECHILD: "wait wait3 wait4 waitpid",
    errno.ENOSYS: "dup2 execv execve fork forkpty getloadavg mkfifo openpty pipe "
    "statvfs system waitstatus_to_exitcode",
    errno.ENOTTY: "get_terminal_size getlogin ttyname",
    errno.EPERM: "chroot initgroups killpg nice setegid seteuid setgid setgroups "
    "setpgid setpgrp setpriority setregid setreuid setsid setuid",
}
# The classes and functions of each module.
MODULES = {
    "bz2": "BZ2Compressor BZ2Decompressor BZ2File compress decompress open",
    "ctypes": "Array BigEndianStructure CDLL LibraryLoader LittleEndianStructure PyDLL "
    "Structure Union addressof alignment byref c_bool c_byte c_char c_char_p c_double "
    "c_float c_int c_int8 c_int16 c_int32 c_int64 c_long c_longdouble c_longlong "
    "c_short c_size_t c_ssize_t c_ubyte c_uint c_uint8 c_uint16 c_uint32 c_uint64 "
    "c_ulong c_ulonglong c_ushort c_void_p c_wchar c_wchar_p cast create_string_buffer "
    "create_unicode_buffer get_errno memmove memset pointer py_object set_errno sizeof "
    "string_at wstring_at",
    "ctypes.util": "",
    "lzma": "LZMACompressor LZMADecompressor LZMAFile compress decompress open",
    "mmap": "mmap",
    "resource": "getrlimit getrusage prlimit setrlimit",
    "syslog": "closelog openlog setlogmask syslog",
    "termios": "tcdrain tcflow tcflush tcgetattr tcgetwinsize tcsendbreak tcsetattr "
    "tcsetwinsize",
}
# Their usual constants, with Linux's numbers.
CONSTANTS = {
    "ctypes": "RTLD_LOCAL=0 RTLD_GLOBAL=256 DEFAULT_MODE=0",
    "lzma": "FORMAT_AUTO=0 FORMAT_XZ=1 FORMAT_ALONE=2 FORMAT_RAW=3 PRESET_DEFAULT=6",
    "mmap": "ACCESS_DEFAULT=0 ACCESS_READ=1 ACCESS_WRITE=2 ACCESS_COPY=3 MAP_SHARED=1 "
    "MAP_PRIVATE=2 MAP_ANON=32 MAP_ANONYMOUS=32 PROT_READ=1 PROT_WRITE=2 PROT_EXEC=4 "
    "PAGESIZE=4096 ALLOCATIONGRANULARITY=4096",
    "resource": "RLIM_INFINITY=-1 RLIMIT_CPU=0 RLIMIT_FSIZE=1 RLIMIT_DATA=2 "
    "RLIMIT_STACK=3 RLIMIT_CORE=4 RLIMIT_RSS=5 RLIMIT_NPROC=6 RLIMIT_NOFILE=7 "
    "RLIMIT_MEMLOCK=8 RLIMIT_AS=9 RUSAGE_CHILDREN=-1 RUSAGE_SELF=0 RUSAGE_THREAD=1",
    "syslog": "LOG_EMERG=0 LOG_ALERT=1 LOG_CRIT=2 LOG_ERR=3 LOG_WARNING=4 LOG_NOTICE=5 "
    "LOG_INFO=6 LOG_DEBUG=7 LOG_PID=1 LOG_CONS=2 LOG_NDELAY=8 LOG_PERROR=32 LOG_KERN=0 "
    "LOG_USER=8 LOG_MAIL=16 LOG_DAEMON=24 LOG_AUTH=32 LOG_SYSLOG=40 LOG_LPR=48 "
    "LOG_NEWS=56 LOG_UUCP=64 LOG_CRON=72 "
    + " ".join(f"LOG_LOCAL{it}={128 + 8 * it}" for it in range(8)),
    "termios": "TCSANOW=0 TCSADRAIN=1 TCSAFLUSH=2 TCIFLUSH=0 TCOFLUSH=1 TCIOFLUSH=2 "
    "ISIG=1 ICANON=2 ECHO=8 VTIME=5 VMIN=6 TIOCGWINSZ=21523 TIOCSWINSZ=21524 "
    "FIONREAD=21531",
}
# The C library answers these with ENOPROTOOPT.
SOCKET_OPTIONS = {"SO_BROADCAST": 6, "SO_LINGER": 13, "SO_REUSEPORT": 15}


class _Refusal(type):
    """The class of a name that a program can mention or derive from, but not call."""

    def __call__(cls, *_: object, **__: object) -> NoReturn:
        _refuse(f"{cls.__module__}.{cls.__name__}", errno.ENOSYS)

    def __mul__(cls, _: int) -> "_Refusal":
        """An array type of ctypes."""
        return cls


def install(is_in_project: Callable[[str], object]) -> None:
    sys.meta_path.insert(0, _Finder(is_in_project))
    for code, names in OS_FUNCTIONS.items():
        fallbacks.offer(os, {it: _function(f"os.{it}", code) for it in names.split()})
    fallbacks.offer(os, {"WNOHANG": 1, "register_at_fork": lambda **_: None})
    fallbacks.offer(shutil, {"disk_usage": _function("shutil.disk_usage")})
    timers = {it: _function(f"signal.{it}") for it in ("alarm", "setitimer")}
    fallbacks.offer(signal, timers)
    fallbacks.offer(signal, {"ITIMER_REAL": 0, "ITIMER_VIRTUAL": 1, "ITIMER_PROF": 2})
    fallbacks.offer(socket, SOCKET_OPTIONS)
    # `multiprocessing` imports these. Its users know systems without semaphores.
    for name, members in {
        "_multiprocessing": "SemLock sem_unlink",
        "_posixshmem": "shm_open shm_unlink",
    }.items():
        sys.modules[name] = _create(name, members)
    sys.modules["_multiprocessing"].SemLock.SEM_VALUE_MAX = 2**31 - 1


def hide() -> None:
    """Makes the next importer ask the finder, which looks at its statement."""
    for name in MODULES:
        if _is_stand_in(sys.modules.get(name)):
            del sys.modules[name]


def blame(error: Exception, importer: FrameType) -> None:
    """Raises ImportError for an optional module whose code has failed on one of ours."""
    owner = getattr(error, "obj", None)
    is_missing = isinstance(error, AttributeError) and (
        _is_stand_in(owner) or isinstance(owner, _Refusal)
    )
    is_refused = getattr(error, "is_refusal", False)
    if (is_missing or is_refused) and fallbacks.is_import_optional(importer):
        raise ImportError(str(error)) from error


def _is_stand_in(module: object) -> bool:
    return isinstance(getattr(module, "__loader__", None), _Finder)


class _Finder:
    def __init__(self, is_in_project: Callable[[str], object]) -> None:
        self.is_in_project = is_in_project

    def find_spec(self, name: str, *_: object) -> ModuleSpec | None:
        if name not in MODULES or self.is_in_project(name):
            return None
        # A caller of `importlib.util.find_spec` has a fallback too.
        if sys._getframe(2).f_code.co_name == "find_spec":
            return None
        if fallbacks.is_import_optional(sys._getframe(1)):
            raise ModuleNotFoundError(f"No module named '{name}'", name=name)
        loader: Any = self
        return importlib.util.spec_from_loader(
            name, loader, is_package=name == "ctypes"
        )

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        return _create(spec.name, MODULES[spec.name])

    def exec_module(self, module: ModuleType) -> None:
        """`create_module` has filled it."""


@functools.cache
def _create(name: str, members: str) -> ModuleType:
    module = ModuleType(name)
    names = vars(module)
    for member in members.split():
        names[member] = _Refusal(member, (), {"__module__": name})
    for constant in CONSTANTS.get(name, "").split():
        member, _, value = constant.partition("=")
        names[member] = int(value)
    match name:
        case "ctypes":
            names["ArgumentError"] = type("ArgumentError", (Exception,), {})
            for member in ("CFUNCTYPE", "POINTER", "PYFUNCTYPE"):
                names[member] = lambda *_, **__: names["c_void_p"]
            names["cdll"] = _Refusal("cdll", (), {"LoadLibrary": names["CDLL"]})
        case "ctypes.util":
            names["find_library"] = lambda _: None
        case "lzma":
            names["LZMAError"] = type("LZMAError", (Exception,), {})
        case "mmap" | "termios":
            names["error"] = OSError
        case "resource":
            names.update(error=OSError, getpagesize=lambda: 4096)
    return module


def _function(name: str, code: int = errno.ENOSYS) -> Callable[..., NoReturn]:
    return lambda *_, **__: _refuse(name, code)


def _refuse(name: str, code: int) -> NoReturn:
    error = OSError(code, f"{os.strerror(code)}: Python on Dhow lacks `{name}`")
    vars(error)["is_refusal"] = name.partition(".")[0] in MODULES
    raise error
