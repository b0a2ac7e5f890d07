"""Checks the analysis of statements for the node's SQLite."""

import unittest

from dhow_wasi.sql_text import LOCAL_TIME, analyze


class Analysis(unittest.TestCase):
    def test_parameters(self):
        for sql, expected in [
            ("CREATE TABLE t(price$usd)", []),
            ("SELECT a$, $b$c, :d FROM t$1", ["$b$c", ":d"]),
        ]:
            self.assertEqual([*analyze(sql).parameters.values()], expected, sql)

    def test_modifiers(self):
        for expression, parameters, literals in [
            ("date(?), ?, 'utc'", set(), set()),
            ("date('UTC')", set(), set()),
            ("date(max(?, ?, 'utc'), ?)", {2}, set()),
            ("strftime(?, ?, ?, ?)", {2, 3}, set()),
            ("date(time(?, 'utc'))", set(), {"'utc'"}),
            ("date(?, iif(a, 'localtime', b))", set(), {"'localtime'"}),
            (")), ?", set(), set()),
        ]:
            found = analyze(f"SELECT {expression}")
            self.assertEqual(found.modifiers, parameters, expression)
            self.assertEqual(found.called & LOCAL_TIME, literals, expression)
