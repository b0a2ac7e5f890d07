"""Compares the stand-in for libpq with libpq."""

import unittest

from psycopg import OperationalError, pq

from dhow_wasi import libpq


def options(library, text):
    return {it.keyword: it.val for it in library.Conninfo.parse(text) if it.val}


class Libpq(unittest.TestCase):
    def test_connection_strings(self):
        for text in [
            b"",
            b"postgres://db",
            b"postgresql://a%40b:p%2F+w@db:6432/shop?sslmode=require",
            b"postgres://[::1]:1,other:2/shop",
            b"postgres:///shop?host=db&options=-c%20a%3Db",
            b"host=first host = db  port=1",
            rb"password='it\'s \\ here' user=a\ b dbname=''",
        ]:
            self.assertEqual(options(libpq, text), options(pq, text), text)

    def test_invalid_connection_strings(self):
        for text in [b"db", b"host='db", b"color=red", b"postgres://db?color=red"]:
            for library in [libpq, pq]:
                with self.assertRaises(OperationalError, msg=text):
                    options(library, text)

    def test_bytea(self):
        data = bytes(range(256))
        for writer, reader in [(libpq, pq), (libpq, libpq)]:
            text = writer.Escaping().escape_bytea(data)
            self.assertEqual(reader.Escaping().unescape_bytea(text), data)
        old = rb"a\000\377\\"
        self.assertEqual(
            libpq.Escaping().unescape_bytea(old), pq.Escaping().unescape_bytea(old)
        )
