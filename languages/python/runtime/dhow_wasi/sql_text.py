# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""The little that the drivers for the node's SQLite need to know about a statement."""

import re

COMMENT = r"--[^\n]*|/\*.*?(?:\*/|\Z)"
# Comments, then quoted text, parameters and words.
TOKEN = re.compile(
    rf"""{COMMENT}|('[^']*'|"[^"]*"|`[^`]*`|\[[^]]*]|[:@$]?\w+|\S)""", re.DOTALL
)
# The statements before which `sqlite3` begins a transaction.
CHANGES = {"INSERT", "UPDATE", "DELETE", "REPLACE"}
# The functions for dates, and their arguments before any modifiers.
DATE_FUNCTIONS = dict.fromkeys(
    ("date", "datetime", "julianday", "time", "unixepoch"), 1
)
DATE_FUNCTIONS["strftime"] = 2
