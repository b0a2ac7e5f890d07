"""The build driver's reading of a project."""

import contextlib
import tempfile
import unittest
from pathlib import Path

import build


class Build(unittest.TestCase):
    def setUp(self):
        self.enterContext(
            contextlib.chdir(self.enterContext(tempfile.TemporaryDirectory()))
        )

    def test_the_folder_of_the_entry_comes_first(self):
        Path("src").mkdir()
        Path("site/shop").mkdir(parents=True)
        Path("site/shop/wsgi.py").touch()
        self.assertEqual(build.module_roots("shop.wsgi:app"), ["site", ".", "src"])
        self.assertEqual(build.module_roots("missing:app"), [".", "src"])

    def test_a_package_with_several_locked_versions_is_left_to_pip(self):
        rows = [("a", 1), ("b", 1), ("b", 2)]
        Path("uv.lock").write_text(
            "".join(f"[[package]]\nname='{n}'\nversion='{v}'\n" for n, v in rows)
        )
        self.assertEqual(list(build.locked_versions()), [("a", "1")])
