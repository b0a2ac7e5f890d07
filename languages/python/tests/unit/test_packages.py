"""Resolves and installs packages from a folder of wheels, with the real uv."""

import contextlib
import hashlib
import io
import json
import os
import shutil
import tarfile
import tempfile
import unittest
import zipfile
from pathlib import Path
from unittest import mock

from dhow_build import packages, pins, rust, tools
from dhow_build.system import Failure

PURE, LINUX = "py3-none-any", "cp314-cp314-manylinux_2_17_x86_64"
WASI = "cp314-cp314-wasi_0_0_0_wasm32"
SOURCES = Path(packages.__file__).parent.parent


def wheel(name, version, tags=PURE, metadata="", files=None):
    """Returns its hash."""
    info, path = f"{name}-{version}.dist-info", f"wheels/{name}-{version}-{tags}.whl"
    files = {
        f"{name}/__init__.py": version,
        f"{info}/METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n{metadata}",
        f"{info}/WHEEL": f"Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: {tags}\n",
        **(files or {}),
    }
    files[f"{info}/RECORD"] = "".join(f"{file},,\n" for file in files)
    with zipfile.ZipFile(path, "w") as archive:
        for file, content in files.items():
            archive.writestr(file, content)
    return hashlib.sha256(Path(path).read_bytes()).hexdigest()


class Packages(unittest.TestCase):
    def setUp(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        self.enterContext(contextlib.chdir(folder))
        self.said = self.enterContext(contextlib.redirect_stderr(io.StringIO()))
        self.enterContext(mock.patch.dict(os.environ, UV_CACHE_DIR=f"{folder}/uv"))
        os.mkdir(".dhow")
        os.mkdir("wheels")
        shutil.copy(SOURCES / "tools.txt", ".dhow")
        shutil.copy(SOURCES / "../libraries.toml", ".dhow")
        wheel("pip", "1")
        tools.folder()

    def install(self, requirements, **files):
        options = "--no-index\n--find-links wheels\n"
        Path(".dhow/requirements.txt").write_text(options + requirements)
        for name, text in files.items():
            Path(name).write_text(text)
        self.missing = packages.install([])
        found = packages.SITE.glob("*/__init__.py")
        return {path.parent.name: path.read_text() for path in found}

    def test_versions_and_markers_are_those_of_the_programs_python(self):
        needs = (
            "Requires-Python: >=3.14\nRequires-Dist: new; python_version >= '3.14'\n"
        )
        needs += "Requires-Dist: old; python_version < '3.14'\nRequires-Dist: uvloop\n"
        wheel("a", "2", metadata=needs)
        for name in ("a", "new", "old"):
            wheel(name, "1")
        self.assertEqual(self.install("a"), {"a": "2", "new": "1"})

    def test_each_lock_file_pins_versions_and_hashes(self):
        right, wrong = wheel("a", "1"), "0" * 64
        wheel("a", "2")
        row = "[[package]]\nname = 'A'\nversion = '1'\n"
        pipfile = {"default": {"a": {"version": "==1", "hashes": ["sha256:HASH"]}}}
        for file, text in {
            "uv.lock": row + "wheels = [{hash = 'sha256:HASH'}]",
            "poetry.lock": row + "files = [{hash = 'sha256:HASH'}]",
            "pylock.toml": row.replace("age", "ages")
            + "wheels = [{hashes.sha256 = 'HASH'}]",
            "Pipfile.lock": json.dumps(pipfile),
            ".dhow/pinned.txt": "a==1.0 --hash=sha256:HASH",
        }.items():
            with self.subTest(file):
                found = self.install("a", **{file: text.replace("HASH", right)})
                self.assertEqual(found, {"a": "1"})
                with self.assertRaisesRegex(Failure, "(?i)hash"):
                    self.install("a", **{file: text.replace("HASH", wrong)})
            os.remove(file)

    def test_a_stale_requirements_file_loses_only_its_contradicting_pins(self):
        for name in "ab":
            for version in "12":
                wheel(name, version)
        found = self.install("a>=2\nb", **{".dhow/pinned.txt": "a==1\nb==1"})
        self.assertEqual(found, {"a": "2", "b": "1"})
        self.assertIn("gets a==2, because a==1 in requirements", self.said.getvalue())
        with self.assertRaisesRegex(Failure, "keeps the versions"):
            self.install("a>=2", **{".dhow/pinned.txt": "a==1 --hash=sha256:00"})

    def test_a_source_distribution_stays_in_its_folder(self):
        def unpack(*members):
            with tarfile.open("a.tar", "w") as tar:
                for name, target in members:
                    member = tarfile.TarInfo(name)
                    if target:
                        member.type, member.linkname = tarfile.SYMTYPE, target
                    tar.addfile(member)
            rust.unpack(Path("a.tar"), Path("out"))

        unpack(("a/file", ""), ("a/link", "file"), ("a/up", "../.."), ("a/up/b", ""))
        found = {str(it) for it in Path("out").rglob("*") if it.is_file()}
        self.assertEqual(found, {"out/a/file", "out/a/link", "out/a/up/b"})
        self.assertFalse(any(it.is_symlink() for it in Path("out").rglob("*")))
        with self.assertRaisesRegex(Failure, "has the path"):
            unpack(("../b", ""))

    def test_each_form_of_a_requirement_has_its_hash_checked(self):
        wheel("a", "1")
        path = Path(f"wheels/a-1-{PURE}.whl")
        url = path.absolute().as_uri()
        for line, kind in [
            ("a==1", "sha512"),
            ("a===1", "sha256"),
            (f"a @ {url}", "sha256"),
            (f"./{path}", "sha256"),
        ]:
            right = hashlib.new(kind, path.read_bytes()).hexdigest()
            with self.subTest(line):
                found = self.install(f"{line} --hash={kind}:{right}")
                self.assertEqual(found, {"a": "1"})
                with self.assertRaisesRegex(Failure, "(?i)hash"):
                    self.install(f"{line} --hash={kind}:{'0' * len(right)}")
        with self.assertRaisesRegex(Failure, "hash"):
            self.install("a\n-c ../c", c=f"a==1 \\\n --hash=sha256:{'0' * 64}")

    def test_a_native_package_is_not_compiled_for_this_machine(self):
        wheel("a", "1", LINUX)
        os.mkdir("a-1")
        Path("a-1/pyproject.toml").write_text(
            "build-system = {requires = [], build-backend = 'b', backend-path = ['.']}"
        )
        Path("a-1/b.py").write_text(f"open({os.path.abspath('built')!r}, 'w')")
        shutil.make_archive("wheels/a-1", "gztar", base_dir="a-1")
        self.assertEqual(self.install("a"), {"a": "1"})
        self.assertFalse(os.path.exists("built"))

    def test_only_the_new_copies_of_setuptools_are_removed(self):
        Path("a/build/lib").mkdir(parents=True)
        Path("a/build/lib/old.py").touch()
        with packages._without_leftovers(["a"]):
            Path("a/build/lib/secret.py").touch()
            Path("a/build/page.html").touch()
        left = {path.name for path in Path("a").rglob("*.*")}
        self.assertEqual(left, {"old.py", "page.html"})

    def test_a_local_package_brings_no_ignored_file(self):
        Path("lib/own").mkdir(parents=True)
        Path("lib/own/__init__.py").write_text("1")
        Path("lib/own/secret.py").touch()
        Path("lib/pyproject.toml").write_text(
            "project = {name = 'own', version = '1'}\n"
            "build-system = {requires = ['uv_build'], build-backend = 'uv_build'}\n"
            "tool.uv.build-backend.module-root = ''"
        )
        Path(".dhow/withheld.json").write_text('{"lib/own/secret.py": 1}')
        self.assertEqual(self.install("./lib"), {"own": "1"})
        self.assertFalse(list(packages.SITE.rglob("secret.py")))
        # The copy follows its source, whatever an earlier build has left.
        Path("lib/own/__init__.py").write_text("2")
        others = ["lib/build/lib/own/__init__.py", "lib/tests/own/__init__.py"]
        Path(".dhow/withheld.json").write_text(json.dumps(dict.fromkeys(others, 1)))
        self.assertEqual(self.install("./lib"), {"own": "2"})
        self.assertTrue(list(packages.SITE.rglob("secret.py")))
        outside = f"-e ../{Path.cwd().name}/lib"
        self.assertEqual(self.install(outside), {"own": "2"})
        for line in ("-e ./lib", "-e lib"):
            self.assertEqual(self.install(line), {})
            self.assertEqual(packages.editable_roots(), [Path("lib")])

    def test_a_lock_with_several_versions_chooses_by_their_markers(self):
        rows = [("1", "< '3.14'"), ("2", ">= '3.14'")]
        lock = "".join(
            f"[[package]]\nname = 'a'\nversion = '{version}'\n"
            f'resolution-markers = ["python_full_version {condition}"]\n'
            for version, condition in rows
        )
        for version in "123":
            wheel("a", version)
        self.assertEqual(self.install("a", **{"uv.lock": lock}), {"a": "2"})

    def test_a_locked_repository_replaces_the_index(self):
        source = "source.git = 'https://example.com/a?rev=main#0123'"
        Path("uv.lock").write_text(f"[[package]]\nname = 'a'\nversion = '1'\n{source}")
        self.assertEqual(
            pins.of_project()[0].line, "a @ git+https://example.com/a@0123"
        )

    def test_a_missing_extension_names_its_origin_and_an_alternative(self):
        wheel("a", "1", metadata="Requires-Dist: b\n")
        wheel("b", "1", metadata="Requires-Dist: numpy\n")
        wheel("numpy", "1", LINUX, files={"numpy/_core.abi3.so": "PyInit__core"})
        self.install("a")
        self.assertRegex(
            self.missing["numpy._core"],
            r"^numpy 1 \(required by b, for a\) needs C.* Use `math`",
        )
        self.assertIn("warning: numpy 1", self.said.getvalue())
        self.assertFalse(list(packages.SITE.rglob("*.so")))

    def test_a_wheel_for_wasi_is_preferred(self):
        library = f"a/_a{rust.SUFFIX}"
        wheel("a", "1", LINUX, files={"a/_a.abi3.so": "PyInit__a"})
        wheel("a", "1", WASI, files={library: "\0asm"})
        wheel("a", "1", "cp314-cp314-pyemscripten_2026_0_wasm32")
        self.install("a")
        self.assertEqual([*packages.SITE.rglob("*.so")], [packages.SITE / library])
        self.assertEqual(self.missing, {})

    def test_a_failure_of_cargo_is_explained(self):
        for log, part in [
            ("error: 3.14 is newer than PyO3's maximum supported version", "too old"),
            ("Compiling cc\nerror occurred in cc-rs: no clang", "needs C"),
            ("Compiling openssl\nerror[E0433]: no `unix`\n", "error[E0433]: no `unix`"),
        ]:
            self.assertIn(part, rust.explain(log))
