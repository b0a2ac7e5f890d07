# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""The little that the drivers for the node's SQLite need to know about a statement."""

import functools
import math
import re
from dataclasses import dataclass, field

COMMENT = r"--[^\n]*|/\*.*?(?:\*/|\Z)"
# Comments, then quoted text, parameters and words.
TOKEN = re.compile(
    rf"""{COMMENT}|('[^']*'|"[^"]*"|`[^`]*`|\[[^]]*]|\?\d*|[:@$]?\w[\w$]*|\S)""",
    re.DOTALL,
)
# The statements before which `sqlite3` begins a transaction.
CHANGES = {"INSERT", "UPDATE", "DELETE", "REPLACE"}
# The functions for dates, and their arguments before any modifiers.
DATE_FUNCTIONS = dict.fromkeys(
    ("date", "datetime", "julianday", "time", "unixepoch"), 1
)
DATE_FUNCTIONS["strftime"] = 2
# The functions that a statement calls without parentheses.
OPERATORS = {"glob", "like", "match", "regexp"}
# The modifiers of date functions that need a time zone.
LOCAL_TIME = {"'localtime'", "'utc'"}
# The statements whose analysis is kept, as with `cached_statements`.
CACHED_MAX = 128


@dataclass
class Statement:
    verb: str = ""
    # All its words, in lower case and without quotes around names.
    words: set[str] = field(default_factory=set)
    # The functions and collations that it may call, and the members of LOCAL_TIME.
    called: set[str] = field(default_factory=set)
    # The text of each parameter by its index, such as `?` or `:name`.
    parameters: dict[int, str] = field(default_factory=dict)
    parameter_count: int = 0
    # The indices of the parameters that are modifiers of date functions.
    modifiers: set[int] = field(default_factory=set)


@functools.lru_cache(CACHED_MAX)
def analyze(sql: str) -> Statement:
    tokens = [it[1] for it in TOKEN.finditer(sql) if it[1] not in (None, ";")]
    words = ["", *(token.lower().strip('"`[]') for token in tokens), ""]
    found = Statement(words[1].upper(), set(words))
    indices: dict[str, int] = {}
    # For each open parenthesis, the arguments that remain before a date's modifiers.
    remaining: list[float] = [math.inf]
    for token, before, word, after in zip(tokens, words, words[1:], words[2:]):
        if token == "(":
            remaining.append(DATE_FUNCTIONS.get(before, math.inf))
        elif token == ")" and len(remaining) > 1:
            remaining.pop()
        elif token == ",":
            remaining[-1] -= 1
        elif token[0] in "?:@$":
            index = indices.get(token, found.parameter_count)
            if token[0] != "?":
                indices[token] = index
            elif token != "?":
                index = int(token[1:]) - 1
            found.parameters.setdefault(index, token)
            found.parameter_count = max(found.parameter_count, index + 1)
            if remaining[-1] <= 0:
                found.modifiers.add(index)
        elif (
            after == "("
            or before == "collate"
            or word in OPERATORS
            or (word in LOCAL_TIME and min(remaining) <= 0)
        ):
            found.called.add(word)
    return found
