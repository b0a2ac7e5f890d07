"""Compares password hashing, including kdf.c, with OpenSSL's."""

import itertools
import unittest
from hashlib import pbkdf2_hmac, scrypt

from dhow_wasi import hashing

# This replaces the functions in `hashlib`, but not the names above.
hashing.install()


class Hashing(unittest.TestCase):
    def test_pbkdf2(self):
        names = ["sha1", "sha256", "sha512"]
        passwords = [b"", b"\xff" * 64, b"x" * 65, b"x" * 129]
        for case in itertools.product(
            names, passwords, [b"", b"salt"], [1, 2, 50], [None, 1, 65]
        ):
            self.assertEqual(hashing.pbkdf2_hmac(*case), pbkdf2_hmac(*case), case)

    def test_scrypt(self):
        for n, r, p in itertools.product([2, 256], [1, 3, 8], [1, 2]):
            case = {"salt": b"salt", "n": n, "r": r, "p": p}
            self.assertEqual(hashing.scrypt(b"a", **case), scrypt(b"a", **case), case)

    def test_scrypt_refuses_the_same_costs(self):
        for derive, n in itertools.product([hashing.scrypt, scrypt], [1, 3, 1 << 15]):
            with self.assertRaises(ValueError):
                derive(b"a", salt=b"salt", n=n, r=8, p=1)
