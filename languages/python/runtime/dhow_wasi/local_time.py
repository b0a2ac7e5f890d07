# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Makes `time` and `datetime` follow TZ. The C library knows only UTC."""

import contextlib
import io
import logging
import math
import os
import re
import struct
import sys
import time
import zoneinfo
from collections.abc import Callable
from datetime import UTC, date, datetime, timedelta, timezone
from typing import Any

from . import files, snapshot
from .builtin_types import replace_methods

UTC_NAMES = ("", "UTC", "Etc/UTC", "UTC0")
SYSTEM_ZONE = "/etc/localtime"
# POSIX's form of a zone, such as CET-1CEST. Its second group is the summer time.
RULE = re.compile(r"([A-Za-z]{3,}|<.+?>)[-+\d:]+([^,]*)")
# The dates that glibc assumes for a rule without any.
DEFAULT_DATES = ",M3.2.0,M11.1.0"
DAY = 86400
YEAR = 365 * DAY + DAY // 4
# The seconds within the range of `datetime`. Later and earlier times keep their offset.
FIRST, LAST = -1968 * YEAR, 8028 * YEAR
DIRECTIVE = re.compile(r"%([-_0^#]*)(\d*)[EO]?(.?)", re.DOTALL)
# The C library formats these as glibc does.
PLAIN_FORMAT = re.compile(r"(?:[^%]|%[%aAbBcdDeFhHIjmMnprRStTuUVwWxXyY])*+")
# Other directives of glibc, each with one of the C library and its default padding.
ALIASES = {"k": ("H", "_"), "l": ("I", "_"), "P": ("p", "")}

# None stands for UTC.
_zone: zoneinfo.ZoneInfo | None = None
_name = "UTC"
_constants: dict[str, Any] = {}
_time = dict(vars(time))
_date = dict(vars(date))
_datetime = dict(vars(datetime))


def install() -> None:
    functions: list[Any] = [asctime, ctime, localtime, mktime, strftime, tzset]
    for function in functions:
        # A built-in function does not become a method in a class.
        vars(time)[function.__name__] = staticmethod(function)
    logging.Formatter.converter = time.localtime
    for name in ("altzone", "daylight", "timezone", "tzname"):
        _constants[name] = vars(time).pop(name)
    vars(time)["__getattr__"] = _read_constant
    for kind, methods in ((date, _Date), (datetime, _Datetime)):
        own = {k: v for k, v in vars(methods).items() if not k.startswith("_")}
        replace_methods(kind, own)


def tzset() -> None:
    global _zone, _name
    # Unlike `os.environ`, this does not count as a read during the build.
    given = vars(os.environ)["_data"].get(b"TZ")
    if given is None and os.path.isfile(SYSTEM_ZONE):
        given = SYSTEM_ZONE
    _name = os.fsdecode(given or "UTC")
    _zone = _load(_name.removeprefix(":"))
    january = int(time.time()) // YEAR * YEAR
    seasons = localtime(january), localtime(january + YEAR // 2)
    winter, summer = sorted(seasons, key=lambda it: it.tm_gmtoff)
    _constants.update(
        altzone=-summer.tm_gmtoff,
        daylight=int(winter.tm_gmtoff != summer.tm_gmtoff),
        timezone=-winter.tm_gmtoff,
        tzname=(winter.tm_zone, summer.tm_zone),
    )
    if files.is_mounted:
        vars(time).update(_constants)


def localtime(seconds: float | None = None, /) -> Any:
    if _zone is None:
        return _time["localtime"](seconds)
    whole = math.floor(time.time() if seconds is None else seconds)
    moment = datetime.fromtimestamp(min(max(whole, FIRST), LAST), _zone)
    offset = _offset(moment)
    fields = _time["gmtime"](whole + offset)[:8]
    return time.struct_time((*fields, int(bool(moment.dst())), moment.tzname(), offset))


def mktime(fields: Any, /) -> float:
    wall: float = _time["mktime"](fields)
    if _zone is None:
        return wall
    naive = datetime.fromtimestamp(min(max(wall, FIRST), LAST), UTC)
    moment = naive.replace(tzinfo=_zone)
    if fields[8] < 0:
        return wall - _offset(moment)
    # The caller says whether it is summer time, even if it is not on that day.
    nearby = [moment, moment.replace(fold=1)]
    nearby += [moment + timedelta(days) for days in (-91, 91, -182, 182)]
    for other in nearby:
        if bool(other.dst()) == bool(fields[8]):
            return wall - _offset(other)
    return wall - _offset(moment) + (-3600 if fields[8] else 3600)


def asctime(*fields: Any) -> Any:
    return _time["asctime"](*fields or [localtime()])


def ctime(seconds: float | None = None, /) -> Any:
    return asctime(localtime(seconds))


def strftime(text: str, /, *given: Any) -> Any:
    """The C library returns no text at all if it does not know one of the directives."""
    arguments = given or [localtime()]
    if not isinstance(text, str) or PLAIN_FORMAT.fullmatch(text):
        return _time["strftime"](text, *arguments)
    # This checks the fields.
    _time["strftime"]("", *arguments)
    return DIRECTIVE.sub(lambda found: _format(found, arguments[0]), text)


def _format(directive: re.Match[str], fields: Any) -> str:
    flags, width, letter = directive.groups()
    plain, padding = ALIASES.get(letter, (letter, "_" if letter == "e" else ""))
    if letter == "Z":
        default = "" if fields[8] < 0 else time.tzname[bool(fields[8])]
        text = getattr(fields, "tm_zone", None) or default
    elif letter == "z":
        offset = getattr(fields, "tm_gmtoff", None) or 0
        hours, minutes = divmod(abs(offset) // 60, 60)
        sign = "-" if offset < 0 else "+"
        return "" if fields[8] < 0 else f"{sign}{hours:02}{minutes:02}"
    elif letter == "s":
        text = str(int(mktime(fields)))
    elif not (letter.isascii() and (text := _time["strftime"](f"%{plain}", fields))):
        return directive[0]
    if letter == "P" or ("#" in flags and letter in "pZ"):
        text = text.lower()
    elif "^" in flags or ("#" in flags and letter in "aAbBh"):
        text = text.upper()
    padding = (padding + re.sub("[#^]", "", flags))[-1:]
    is_number = text.strip().isdigit()
    length = max(int(width or 0), 0 if padding == "-" else len(text))
    text = str(int(text)) if is_number else text
    has_zeros = padding == "0" or (is_number and not padding)
    return str(text.rjust(length, "0" if has_zeros else " "))


class _Date:
    @classmethod
    def fromtimestamp(cls: Any, timestamp: float, /) -> Any:
        day = _date["fromtimestamp"](cls, timestamp)
        return day if _zone is None else cls(*localtime(timestamp)[:3])

    @classmethod
    def today(cls: Any) -> Any:
        return cls.fromtimestamp(time.time()) if _zone else _date["today"](cls)


class _Datetime:
    @classmethod
    def now(cls: Any, tz: Any = None) -> Any:
        return _make(_datetime["now"], tz, cls)

    @classmethod
    def fromtimestamp(cls: Any, timestamp: float, tz: Any = None) -> Any:
        return _make(_datetime["fromtimestamp"], tz, cls, timestamp)

    def timestamp(self: Any) -> Any:
        is_local = _zone is not None and self.tzinfo is None
        return _datetime["timestamp"](_in_zone(self, _zone) if is_local else self)

    def astimezone(self: Any, tz: Any = None) -> Any:
        convert = _datetime["astimezone"]
        if _zone is None:
            return convert(self, tz)
        is_naive = self.utcoffset() is None
        moment = convert(_in_zone(self, _zone), UTC) if is_naive else self
        if tz is None:
            local = convert(moment, _zone)
            tz = timezone(local.utcoffset(), local.tzname())
        return convert(moment, tz)


def _make(create: Callable[..., Any], tz: Any, *args: Any) -> Any:
    if tz is not None or _zone is None:
        return create(*args, tz)
    return _in_zone(create(*args, _zone), None)


def _in_zone(moment: datetime, zone: Any) -> datetime:
    return datetime.replace(moment, tzinfo=zone)


def _offset(moment: datetime) -> int:
    return int((moment.utcoffset() or timedelta()).total_seconds())


def _load(name: str) -> zoneinfo.ZoneInfo | None:
    if name in UTC_NAMES:
        return None
    for root in (*zoneinfo.TZPATH, *(f"{it}/tzdata/zoneinfo" for it in sys.path)):
        with (
            contextlib.suppress(OSError, ValueError),
            open(os.path.join(root, name), "rb") as file,
        ):
            return zoneinfo.ZoneInfo.from_file(file)
    if rule := RULE.match(name):
        dates = DEFAULT_DATES if rule[2] and "," not in name else ""
        # A zone file without transitions has only its rule.
        empty = struct.pack(">5s15x6l", b"TZif2", 0, 0, 0, 0, 0, 0)
        content = 2 * empty + f"\n{name}{dates}\n".encode()
        with contextlib.suppress(ValueError):
            return zoneinfo.ZoneInfo.from_file(io.BytesIO(content))
    print(f"warning: local time is UTC, because TZ={name} is unknown", file=sys.stderr)
    return None


def _read_constant(name: str) -> Any:
    """Serves `time.timezone` and the like during the build, where a library may keep them."""
    if name not in _constants:
        raise AttributeError(f"module 'time' has no attribute '{name}'")
    snapshot.record_library_read("TZ", _name)
    return _constants[name]
