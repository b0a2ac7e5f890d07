"""Each package comes from the source that the project names, although the user's index has one of that name."""

import contextlib
import io
import json
import os
import re
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from test_packages import PURE, SOURCES, wheel

from dhow_build import packages, resolution, rust, tools
from dhow_build.system import Failure

NAMES = ("dir", "file", "git", "index")
OWN = dict.fromkeys(NAMES, "own")
PROJECT = "project = {name = 'app', version = '1', dependencies = ['dir', 'file', 'git', 'index']}\n"

UV = """
tool.uv.workspace.members = ['li*']
tool.uv.index = [{name = 'own', url = '$ROOT/private', explicit = true}]
[tool.uv.sources]
dir = {workspace = true}
file = {path = '$WHEEL'}
git = {git = '$ROOT/repository', branch = 'main'}
index = {index = 'own'}
"""
POETRY = """
tool.poetry.source = [{name = 'own', url = '$ROOT/private', priority = 'explicit'}]
[tool.poetry.dependencies]
dir = {path = 'lib', develop = true}
file = {path = '$WHEEL'}
git = {git = '$ROOT/repository', branch = 'main'}
index = {version = '*', source = 'own'}
"""
PIPFILE = """
source = [{name = 'pypi', url = 'https://pypi.org/simple'}, {name = 'own', url = '$ROOT/private'}]
[packages]
dir = {path = './lib', editable = true}
file = {file = '$WHEEL'}
git = {git = '$ROOT/repository', ref = 'main'}
index = {version = '*', index = 'own'}
"""
POETRY_LOCK = """package = [
    {name = 'dir', version = '1', source = {type = 'directory', url = 'lib'}},
    {name = 'file', version = '1', source = {type = 'file', url = '$WHEEL'}},
    {name = 'git', version = '1', source = {type = 'git', url = '$ROOT/repository', reference = 'main', resolved_reference = '$COMMIT'}},
    {name = 'index', version = '1', source = {type = 'legacy', url = '$ROOT/private', reference = 'own'}},
]"""
PDM = "tool.pdm.source = [{name = 'own', url = '$ROOT/private'}]"
PDM_REQUIREMENTS = """dir @ file:///${PROJECT_ROOT}/lib
file
git[x] @ git+$ROOT/repository@main
index"""
PDM_LOCK = """package = [
    {name = 'dir', version = '1', path = './lib', editable = true},
    {name = 'file', version = '1', url = 'file://$WHEEL'},
    {name = 'git', version = '1', git = '$ROOT/repository', ref = 'main', revision = '$COMMIT'},
    {name = 'git', version = '1', extras = ['x'], git = '$ROOT/repository', ref = 'main', revision = '$COMMIT'},
    {name = 'index', version = '1'},
]"""
PYLOCK = """packages = [
    {name = 'dir', directory = {path = 'lib', editable = true}},
    {name = 'file', version = '1', archive = {path = '$WHEEL'}},
    {name = 'git', version = '1', vcs = {type = 'git', url = '$ROOT/repository', commit-id = '$COMMIT'}},
    {name = 'index', version = '1', index = '$ROOT/private'},
]"""
PIPFILE_LOCK = {
    "_meta": {"sources": [{"name": "own", "url": "$ROOT/private"}]},
    "default": {
        "dir": {"editable": True, "path": "./lib"},
        "file": {"path": "$WHEEL"},
        "git": {"git": "$ROOT/repository", "ref": "$COMMIT"},
        "index": {"index": "own", "version": "==1"},
    },
}
PINNED = """-i $ROOT/private
-e ./lib
file://$WHEEL
git @ git+$ROOT/repository@$COMMIT
index==1"""


def publish(index, name, version, text):
    digest = wheel(name, version, files={f"{name}/__init__.py": text})
    file = f"{name}-{version}-{PURE}.whl"
    Path(index, name).mkdir(parents=True, exist_ok=True)
    os.rename(f"wheels/{file}", Path(index, name, file))
    with open(Path(index, name, "index.html"), "a") as page:
        page.write(f'<a href="{file}#sha256={digest}">{file}</a>')


def local_package(folder, name, dependencies=(), more=""):
    Path(folder, name).mkdir(parents=True, exist_ok=True)
    Path(folder, name, "__init__.py").write_text("own")
    Path(folder, "pyproject.toml").write_text(
        f"project = {{name = '{name}', version = '1', dependencies = {[*dependencies]}}}\n"
        "build-system = {requires = ['uv_build'], build-backend = 'uv_build'}\n"
        f"tool.uv.build-backend.module-root = ''\n{more}"
    )


def git(*arguments):
    options = ("-c", "user.name=a", "-c", "user.email=a@example.com")
    command = ["git", "-C", "repository", *options, *arguments]
    variables = {"PATH": os.environ["PATH"]}
    return subprocess.check_output(command, env=variables, text=True).strip()


class Sources(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.root = Path(cls.enterClassContext(tempfile.TemporaryDirectory())).resolve()
        cls.enterClassContext(contextlib.chdir(cls.root))
        os.mkdir("wheels")
        os.mkdir(".dhow")
        shutil.copy(SOURCES / "tools.txt", ".dhow")
        tools.folder()
        for name in (*NAMES, "inner", "pip"):
            for version in "19":
                publish("public", name, version, "stranger")
        publish("private", "index", "1", "own")
        publish("files", "file", "1", "own")
        local_package("repository", "git")
        git("init", "--initial-branch=main")
        git("add", ".")
        git("commit", "-m", "first")
        cls.values = {
            "$ROOT": cls.root.as_uri(),
            "$WHEEL": f"{cls.root}/files/file/file-1-{PURE}.whl",
            "$COMMIT": git("rev-parse", "HEAD"),
        }
        Path("repository/git/__init__.py").write_text("newer")
        git("commit", "-am", "second")
        variables = {
            "UV_CACHE_DIR": f"{cls.root}/uv",
            "UV_INDEX_URL": f"{cls.root.as_uri()}/public",
        }
        cls.enterClassContext(mock.patch.dict(os.environ, variables))
        # These take most of the time, and have their own tests.
        cls.enterClassContext(mock.patch.object(rust, "version", return_value=""))
        cls.enterClassContext(mock.patch.object(packages, "_install_for_host"))

    def setUp(self):
        self.said = self.enterContext(contextlib.redirect_stderr(io.StringIO()))
        self.new_project()

    def new_project(self):
        os.chdir(tempfile.mkdtemp(dir=self.root))
        local_package("lib", "dir")

    def install(self, files, requirements=None):
        shutil.copytree(self.root / ".dhow", ".dhow", dirs_exist_ok=True)
        packages.ENVIRONMENT.mkdir(exist_ok=True)
        listed = {".dhow/requirements.txt": requirements or "\n".join(NAMES)}
        for file, text in (listed | files).items():
            for name, value in self.values.items():
                text = text.replace(name, value)
            Path(file).write_text(text)
        packages.install([])
        found = packages.SITE.glob("*/__init__.py")
        return {path.parent.name: path.read_text() for path in found}

    def lock(self):
        subprocess.run([tools.folder() / "uv", "lock", "--quiet"], check=True)

    def test_each_manifest_names_sources(self):
        for file, text in [
            ("pyproject.toml", PROJECT + UV),
            ("pyproject.toml", POETRY),
            ("Pipfile", PIPFILE),
        ]:
            with self.subTest(text):
                self.new_project()
                self.assertEqual(self.install({file: text}), OWN | {"git": "newer"})

    def test_each_lock_file_names_sources(self):
        for files, requirements in [
            ({"poetry.lock": POETRY_LOCK}, None),
            ({"poetry.lock": POETRY_LOCK, "pyproject.toml": POETRY}, None),
            ({"pdm.lock": PDM_LOCK, "pyproject.toml": PDM}, PDM_REQUIREMENTS),
            ({"pylock.toml": PYLOCK}, None),
            ({"Pipfile.lock": json.dumps(PIPFILE_LOCK), "Pipfile": PIPFILE}, None),
            ({".dhow/pinned.txt": PINNED}, None),
        ]:
            with self.subTest(list(files)):
                self.new_project()
                self.assertEqual(self.install(files, requirements), OWN)
        self.assertNotIn("warning", self.said.getvalue())

    def test_a_uv_workspace_keeps_its_members(self):
        local_package("lib", "dir", ["inner"], "tool.uv.sources.inner.workspace = true")
        local_package("lib2", "inner")
        files = {"pyproject.toml": PROJECT + UV}
        expected = OWN | {"git": "newer", "inner": "own"}
        self.assertEqual(self.install(files), expected)
        self.lock()
        self.assertEqual(self.install({}), expected)
        Path("lib2/inner/__init__.py").write_text("changed")
        self.assertEqual(self.install({})["inner"], "changed")
        # A member inherits the sources of its workspace.
        local_package("lib3", "api")
        os.chdir("lib3")
        found = self.install({}, "dir\nindex")
        self.assertEqual(found, {"dir": "own", "index": "own", "inner": "changed"})

    def test_an_outdated_lock_file_does_not_override_the_manifest(self):
        Path("pyproject.toml").write_text(PROJECT)
        self.lock()
        manifest = UV.replace("branch = 'main'", "rev = '$COMMIT'")
        manifest = manifest.replace("index = {index = 'own'}", "")
        found = self.install(
            {"pyproject.toml": PROJECT + manifest}, "dir\nfile\ngit\ninner"
        )
        self.assertEqual(
            found, {"dir": "own", "file": "own", "git": "own", "inner": "stranger"}
        )
        self.assertIn("gets inner==9, which uv.lock lacks", self.said.getvalue())
        with self.assertRaisesRegex(Failure, "index==9"):
            self.install({"pyproject.toml": PROJECT + UV})

    def test_a_named_index_precedes_the_users(self):
        for files, requirements in [
            ({}, "-i $ROOT/private\nindex"),
            ({"uv.toml": "index = [{url = '$ROOT/private'}]"}, "index"),
            ({"pyproject.toml": "tool.uv.index-url = '../private'"}, "index"),
        ]:
            with self.subTest(files):
                self.new_project()
                self.assertEqual(self.install(files, requirements), {"index": "own"})

    def resolve(self, manifest, requirements, added=()):
        """Returns each package's folder, or the index of its file."""
        Path(".dhow").mkdir(exist_ok=True)
        Path(".dhow/requirements.txt").write_text(requirements)
        for name, value in self.values.items():
            manifest = manifest.replace(name, value)
        Path("pyproject.toml").write_text(manifest)
        return {
            name: os.path.relpath(it.folder())
            if it.folder()
            else re.search("public|private|files", repr([it.line, it.wheels]))[0]
            for name, it in resolution.resolve([*added])[0].items()
        }

    def test_other_settings_name_sources(self):
        flat = "tool.uv.index = [{url = '$ROOT/files/file', format = 'flat'%s}]"
        links = "tool.uv.find-links = ['$ROOT/files/file']\n"
        closed = [flat % ", default = true", links + "tool.uv.no-index = true"]
        for manifest, name, place in [
            *((it, "file", "files") for it in [flat % "", *closed]),
            (links, "file", "public"),
            ("tool.uv.pip.index = [{url = '$ROOT/private'}]", "index", "private"),
            ("tool.uv.override-dependencies = ['file @ $WHEEL']", "file", "files"),
            ("tool.pdm.resolution.overrides.file = 'file://$WHEEL'", "file", "files"),
            ("tool.uv.workspace.members = ['lib']", "dir", "lib"),
            ("tool.rye.workspace.members = ['lib']", "dir", "lib"),
        ]:
            with self.subTest(manifest):
                found = self.resolve(manifest, name, ["pip"])
                self.assertEqual(found, {name: place, "pip": "public"})
        for manifest in closed:
            with self.subTest(manifest), self.assertRaisesRegex(Failure, "names"):
                self.resolve(manifest, "inner")
        found = self.resolve("tool.uv.no-index = true", "-f ../files/file\nfile")
        self.assertEqual(found, {"file": "files"})

    def test_a_local_package_names_its_index(self):
        url = f"{self.root.as_uri()}/private"
        more = f"tool.uv.index = [{{name = 'own', url = '{url}', explicit = true}}]\n"
        more += "tool.uv.sources.index.index = 'own'"
        local_package("lib", "dir", ["index"], more)
        found = self.install({}, "./lib")
        self.assertEqual(found, {"dir": "own", "index": "own"})

    def test_the_projects_name_means_the_project(self):
        manifest = "project = {name = 'inner', version = '1', dependencies = [], optional-dependencies.a = ['pip']}"
        for line, expected in [
            ("inner[a]", {"inner": ".", "pip": "public"}),
            ("-e .", {"-e .": "."}),
            ("inner", {"inner": "public"}),
        ]:
            with self.subTest(line):
                self.assertEqual(self.resolve(manifest, line), expected)

    def test_a_source_that_cannot_be_used_stops_the_build(self):
        row = "[[package]]\nname = 'dir'\nversion = '1'\n"
        for file, text, says in [
            ("uv.lock", row + "source.future = 'a'", "unsupported kind `future`"),
            ("poetry.lock", row + "source.type = 'hg'", "unsupported kind `hg`"),
            ("pdm.lock", row + "svn = 'a'", "unsupported kind `svn`"),
            ("pylock.toml", "packages = [{name = 'dir', a = 1}]", "unsupported kind"),
            ("pyproject.toml", "tool.uv.sources.dir.a = 1", "unsupported kind `a`"),
            ("pyproject.toml", "tool.uv.sources.dir.workspace = true", "not a member"),
            ("pyproject.toml", "tool.uv.sources.dir.index = 'a'", "lacks the index"),
            ("uv.lock", row + "source.registry = '$ROOT/private'", "the project names"),
        ]:
            with self.subTest(text), self.assertRaisesRegex(Failure, says):
                self.new_project()
                self.install({file: text}, "dir")
