# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Writes Django's functions for dates in plain SQL, because the node cannot call Python."""

import functools
import re
from bisect import bisect_left
from datetime import UTC, datetime
from typing import Any
from zoneinfo import ZoneInfo

Sql = tuple[str, tuple[Any, ...]]

# In these templates, `{0}` is a date, a time or both, as text without a fraction.
NUMBER = "CAST(strftime('{}', {{0}}) AS INTEGER)"
EXTRACTS = {
    "year": NUMBER.format("%%Y"),
    "iso_year": NUMBER.format("%%G"),
    "quarter": f"(({NUMBER.format('%%m')} + 2) / 3)",
    "month": NUMBER.format("%%m"),
    "week": NUMBER.format("%%V"),
    "day": NUMBER.format("%%d"),
    "week_day": f"({NUMBER.format('%%w')} + 1)",
    "iso_week_day": NUMBER.format("%%u"),
    "hour": NUMBER.format("%%H"),
    "minute": NUMBER.format("%%M"),
    "second": NUMBER.format("%%S"),
}
STARTS = {
    "year": "{0}, 'start of year'",
    "quarter": f"{{0}}, 'start of year', (({EXTRACTS['month']} - 1) / 3 * 3) || ' months'",
    "month": "{0}, 'start of month'",
    "week": "{0}, 'start of day', '-6 days', 'weekday 1'",
    "day": "{0}, 'start of day'",
    "hour": "strftime('%%Y-%%m-%%d %%H:00', {0})",
    "minute": "strftime('%%Y-%%m-%%d %%H:%%M', {0})",
    "second": "{0}",
}
# SQLite's own functions would round a fraction.
WHOLE = "substr({0}, 1, instr({0} || '.', '.') - 1)"
FRACTION = "substr({0}, instr({0} || '.', '.'))"
MICROSECONDS = f"(unixepoch({WHOLE}) * 1000000 + CAST(round(('0' || {FRACTION}) * 1e6) AS INTEGER))"
RANDOM = "(random() / 18446744073709551616.0 + 0.5)"
# Times outside this range get the offset of its nearest end.
FIRST_YEAR, LAST_YEAR = 1970, 2050
WEEK_SECONDS = 7 * 24 * 3600


class Operations:
    """Replaces methods of Django's `DatabaseOperations`."""

    def date_extract_sql(self, part: str, sql: str, params: Any) -> Sql:
        return _fill(EXTRACTS[part.lower()], _local(self, sql, params))

    time_extract_sql = date_extract_sql

    def datetime_extract_sql(
        self, part: str, sql: str, params: Any, tzname: Any
    ) -> Sql:
        return _fill(EXTRACTS[part.lower()], _local(self, sql, params, tzname))

    def _truncate(self, function: str, part: str, *args: Any, **options: Any) -> Sql:
        return _fill(
            f"{function}({STARTS[part.lower()]})", _local(self, *args, **options)
        )

    date_trunc_sql = functools.partialmethod(_truncate, "date")
    time_trunc_sql = functools.partialmethod(_truncate, "time")
    datetime_trunc_sql = functools.partialmethod(_truncate, "datetime")

    def datetime_cast_date_sql(self, sql: str, params: Any, tzname: Any) -> Sql:
        return _fill("date({0})", _local(self, sql, params, tzname))

    def datetime_cast_time_sql(self, sql: str, params: Any, tzname: Any) -> Sql:
        whole = _fill("time({0})", _local(self, sql, params, tzname))
        return _join("||", whole, _fill(FRACTION, (sql, params)))

    def subtract_temporals(self, _: str, left: Sql, right: Sql) -> Sql:
        return _join("-", _fill(MICROSECONDS, left), _fill(MICROSECONDS, right))

    def combine_duration_expression(self, connector: str, operands: list[str]) -> str:
        """A duration is a number of microseconds. Each operand may appear only once."""
        left, right = operands
        if connector in ("*", "/"):
            return f"({left} * 1.0 {connector} {right})"
        a, b = (
            f"iif(typeof({x}) = 'text', {MICROSECONDS.format(x)}, {x})" for x in "ab"
        )
        moment = "datetime((n - f) / 1000000, 'unixepoch') || iif(f, printf('.%%06d', f), '')"
        return (
            f"(SELECT iif(is_moment, {moment}, n) FROM (SELECT *, (n %% 1000000 + 1000000) %% 1000000 AS f "
            f"FROM (SELECT {a} {connector} {b} AS n, (typeof(a) = 'text') != (typeof(b) = 'text') AS is_moment "
            f"FROM (SELECT {left} AS a, {right} AS b))))"
        )


def adapt(operations: type) -> None:
    for name, method in vars(Operations).items():
        if not name.startswith("__"):
            setattr(operations, name, method)


def _fill(template: str, value: Sql) -> Sql:
    return template.format(value[0]), tuple(value[1]) * template.count("{0}")


def _join(operator: str, left: Sql, right: Sql) -> Sql:
    return f"({left[0]} {operator} {right[0]})", left[1] + right[1]


def _local(operations: Any, sql: str, params: Any, tzname: Any = None) -> Sql:
    """Drops a value's fraction, and converts it to a time zone."""
    whole, repeated = _fill(WHOLE, (sql, params))
    zone, stored = operations._convert_tznames_to_sql(tzname)
    if zone == stored:
        return whole, repeated
    if stored != "UTC":
        problem = "the node's SQLite converts times only if the database stores UTC"
        raise operations.connection.Database.NotSupportedError(problem)
    if fixed := re.fullmatch(r"(?:UTC)?([+-]\d\d:\d\d)", zone):
        return f"datetime({whole}, '{fixed[1]}')", repeated
    return f"(SELECT datetime(t, {_offset(zone)}) FROM (SELECT {whole} AS t))", repeated


@functools.cache
def _offset(name: str) -> str:
    """Returns the SQL of a zone's offset at the time `t`."""
    zone = ZoneInfo(name)

    def seconds(at: int) -> int:
        offset = datetime.fromtimestamp(at, zone).utcoffset()
        return int(offset.total_seconds()) if offset else 0

    first, last = (
        int(datetime(y, 1, 1, tzinfo=UTC).timestamp()) for y in (FIRST_YEAR, LAST_YEAR)
    )
    cases, current = [f"WHEN 1 THEN {seconds(first)}"], seconds(first)
    for start in range(first, last, WEEK_SECONDS):
        if (new := seconds(start + WEEK_SECONDS)) != current:
            week = range(start, start + WEEK_SECONDS + 1)
            at = week[bisect_left(week, True, key=lambda at: seconds(at) == new)]
            cases.append(
                f"WHEN t >= '{datetime.fromtimestamp(at, UTC):%Y-%m-%d %H:%M:%S}' THEN {new}"
            )
            current = new
    return f"CASE {' '.join(reversed(cases))} END || ' seconds'"
