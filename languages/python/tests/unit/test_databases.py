"""Compares the adapter's reading of SQL with that of `sqlite3`."""

import sqlite3
import unittest
from collections import defaultdict

from dhow_wasi import databases


class Statements(unittest.TestCase):
    def setUp(self):
        self.native = sqlite3.connect(":memory:")
        self.addCleanup(self.native.close)

    def test_a_script_has_the_same_statements(self):
        script = """CREATE TABLE "a;" ([b;]); SELECT 'it''s;' /* ; */ -- ;
            ; CREATE TRIGGER t DELETE ON "a;" BEGIN SELECT 1; SELECT 2; END; SELECT 3"""
        traced = []
        self.native.set_trace_callback(traced.append)
        self.native.executescript(script)
        self.assertEqual(list(databases._split(script)), [it.strip() for it in traced])

    def test_parameters_have_the_same_order(self):
        for sql in ["select :b, @a, :b, $c", "/* :a */ SELECT ':b', :c -- :d"]:
            asked = defaultdict(int)
            self.native.execute(sql, asked)
            self.assertEqual(databases._analyze(sql), ("SELECT", list(asked)))

    def test_a_second_statement_is_refused(self):
        for run in [databases._analyze, self.native.execute]:
            run("SELECT 1; -- comment")
            with self.assertRaises(sqlite3.ProgrammingError):
                run("SELECT 1; SELECT 2")
