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
        self.assertEqual(build.module_roots("shop.wsgi"), ["site", ".", "src"])
        self.assertEqual(build.module_roots("missing"), [".", "src"])

    def test_a_command_names_its_first_module(self):
        Path("a").mkdir()
        Path("a/b.py").touch()
        for command, module in [
            ("uvicorn --host ::1 a.b:app", "a.b"),
            ("python -m uvicorn a:app", "a"),
            ("python -u -m a --x", "a"),
            ("python3 ./a/b.py c:d", "a.b"),
            ("python -c 1", None),
        ]:
            self.assertEqual(build.module_of(command.split()), module)
        with self.assertRaisesRegex(build.Failure, "missing file c.py"):
            build.module_of(["python", "c.py"])
