# Part of Dhow's adapter: `dhow refresh` replaces this file.
"""Adds `hashlib.pbkdf2_hmac` and `hashlib.scrypt`, which CPython takes from OpenSSL.

The build decodes their inner loops from kdf.base64. Its source is
languages/python/packages/kdf/kdf.c in Dhow's repository. The node's `dhow:crypto` has
no scrypt, and a program that imported it would not start on small or older agents.
"""

import hashlib
import hmac
import importlib.util
import os
from typing import Any

from .files import ADAPTER, IS_STAGED

EXTENSION = f"{ADAPTER}/_kdf.abi3.so" if IS_STAGED else f"{ADAPTER}/.venv/_kdf.abi3.so"
# The default of `maxmem`.
SCRYPT_BYTES_MAX = 32 * 1024 * 1024

_kdf: Any = None


def install() -> None:
    global _kdf
    spec = importlib.util.spec_from_file_location("_kdf", EXTENSION)
    # A project's own build command may leave the extension out.
    if spec and os.path.exists(EXTENSION):
        _kdf = importlib.util.module_from_spec(spec)
        vars(hashlib).update(pbkdf2_hmac=pbkdf2_hmac, scrypt=scrypt)


def pbkdf2_hmac(
    hash_name: str,
    password: bytes,
    salt: bytes,
    iterations: int,
    dklen: int | None = None,
) -> bytes:
    password, salt = bytes(memoryview(password)), bytes(memoryview(salt))
    hashed = hashlib.new(hash_name, password)
    length = hashed.digest_size if dklen is None else dklen
    if iterations < 1 or length < 1:
        raise ValueError("the iterations and the key length must be greater than 0")
    key = hashed.digest() if len(password) > hashed.block_size else password
    derived = bytearray()
    for index in range(-(-length // hashed.digest_size)):
        link = hmac.digest(key, salt + (index + 1).to_bytes(4), hashed.name)
        if hashed.name == "sha256":
            block = bytearray(link)
            _kdf.iterate_sha256(bytearray(key.ljust(64, b"\0")), block, iterations)
            derived += block
        else:
            total = int.from_bytes(link)
            for _ in range(iterations - 1):
                link = hmac.digest(key, link, hashed.name)
                total ^= int.from_bytes(link)
            derived += total.to_bytes(len(link))
    return bytes(derived[:length])


def scrypt(
    password: bytes,
    *,
    salt: bytes,
    n: int,
    r: int,
    p: int,
    maxmem: int = 0,
    dklen: int = 64,
) -> bytes:
    if n < 2 or n & (n - 1) or r < 1 or p < 1:
        raise ValueError("n must be a power of 2, and r and p must be greater than 0")
    size = 128 * r
    if size * (n + 2 + p) > (maxmem or SCRYPT_BYTES_MAX):
        raise ValueError("memory limit exceeded; raise `maxmem`")
    blocks = pbkdf2_hmac("sha256", password, salt, 1, size * p)
    memory, mixed = bytearray(size * (n + 2)), b""
    for start in range(0, len(blocks), size):
        memory[:size] = blocks[start : start + size]
        _kdf.ro_mix(memory, n, r)
        mixed += memory[size * n : size * (n + 1)]
    return pbkdf2_hmac("sha256", password, mixed, 1, dklen)
