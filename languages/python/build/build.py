"""Builds a Python project. `dhow build` writes this file and runs it in the project.

Arguments replace the options that select componentize-py's world.
"""

import base64
import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

if sys.version_info < (3, 11):  # noqa: UP036
    sys.exit("error: the build needs Python 3.11 or newer as `python3`")

import tomllib

BUILD = Path(".dhow")
ENVIRONMENT = BUILD / "venv"
# The only part of the project that code can read during the build.
STAGE = BUILD / "stage"

COMPONENTIZE_PY = "componentize-py==0.25.1"
# The adapter stands in for psycopg's binding to libpq, which is not a stable interface.
POSTGRES = ["psycopg>=3.1.8,<3.4", "scramp>=1.4,<2"]
# They are native, and pip would try to compile some of them.
UNUSED = {"psycopg-binary", "psycopg-c", "psycopg2", "psycopg2-binary", "uwsgi"}
LOCKS = ("uv.lock", "poetry.lock", "pdm.lock")

# Other files may hold secrets, which must not get into the image unasked.
DATA_DIRECTORIES = {"fixtures", "migrations", "static", "staticfiles", "templates"}
DATA_FILES = ("*.py", "*.mo", "alembic.ini", "script.py.mako")
IGNORED_DIRECTORIES = {"__pycache__", "node_modules"}
# Files that no program reads, so that leaving them out needs no remark.
SOURCE_FILES = re.compile(
    r"(k8s|k8s\.dev|docs?|wit)/.*|(.*/)?requirements[^/]*(/.*)?|.*\.(md|rst|po|pot|pyi|lock)"
    r"|app\.wasm|dhow\.toml|pyproject\.toml|setup\.cfg|runtime\.txt|tox\.ini|MANIFEST\.in"
    r"|(LICENSE|COPYING|Dockerfile|Makefile|Pipfile|Procfile)[^/]*"
)
DATABASE_FILES = re.compile(r".*\.(db|sqlite3?)(-journal|-shm|-wal)?")
# Packed files are part of each instance's memory. Beyond this size, the build fails.
PACKED_MIB_MAX = 256
# More files that are left out are only counted.
NAMED_MAX = 10


def main() -> None:
    settings = tomllib.loads(read("dhow.toml")).get("app", {})
    entry = settings.get("entry")
    roots = module_roots(entry)
    install()
    stage(settings.get("include", []))
    project = tomllib.loads(read("pyproject.toml"))
    scripts = project.get("tool", {}).get("poetry", {}).get("scripts", {})
    scripts |= project.get("project", {}).get("scripts", {})
    program = {"app": entry, "roots": roots, "scripts": scripts}
    (STAGE / "program.json").write_text(json.dumps(program))
    run(
        ENVIRONMENT / "bin/python",
        *("-I", ENVIRONMENT / "bin/componentize-py", "-q", "-d", BUILD / "wit"),
        *(sys.argv[1:] or ["-w", "dhow:program/python"]),
        *("--import-interface-name", "wasi:http/types@0.2.12=types"),
        *("--import-interface-name", "wasi:tls/types@0.2.0-draft=tls"),
        *("componentize", "-p", STAGE, "dhow_entry", "-o", BUILD / "app.wasm"),
    )
    sys.stderr.write(read(STAGE / "remarks.txt"))


def read(path: str | Path) -> str:
    return Path(path).read_text("utf-8-sig") if os.path.exists(path) else ""


def run(*command: str | Path) -> None:
    environment = os.environ | {"VIRTUAL_ENV": str(ENVIRONMENT.absolute())}
    if status := subprocess.run(command, env=environment, check=False).returncode:
        sys.exit(status)


def module_roots(entry: str | None) -> list[str]:
    """Returns the project's directories on the module path."""
    roots = [Path(), *Path().glob("src")]
    if entry:
        module = entry.partition(":")[0].replace(".", "/")
        found = (
            root
            for root in [*roots, *sorted(Path().glob("[!.]*/"))]
            if (root / f"{module}.py").is_file() or (root / module).is_dir()
        )
        # Otherwise it is in a dependency, or the adapter reports that it is missing.
        roots.insert(0, next(found, Path()))
    return list(dict.fromkeys(root.as_posix() for root in roots))


def package(requirement: str) -> str:
    name = re.split(r"[^\w.-]", requirement.strip(), maxsplit=1)[0]
    return re.sub(r"[-_.]+", "-", name).lower()


def install() -> None:
    """Creates the environment anew whenever the dependencies have changed."""
    lines = read(BUILD / "requirements.txt").splitlines()
    names = set(map(package, lines))
    tools = [] if "componentize-py" in names else [COMPONENTIZE_PY]
    tools += POSTGRES if any(name.startswith("psycopg") for name in names) else []
    # The program has no other source of time zones.
    tools.append("tzdata")
    wanted = "".join(
        re.sub(r"(?i)^psycopg\[.*?]", "psycopg", line) + "\n"
        for line in lines
        if package(line) not in UNUSED
    )
    locked = "".join(f"{name}=={version}\n" for name, version in locked_versions())
    stamp = ENVIRONMENT / "installed.json"
    named = [read(BUILD / path) for path in re.findall(r"(?m)^-c (.+)", wanted)]
    state = json.dumps([sys.version, os.getcwd(), wanted, locked, named, tools])
    if read(stamp) == state:
        return
    print("installing the dependencies into", ENVIRONMENT, file=sys.stderr)
    run(sys.executable, "-I", "-m", "venv", "--clear", ENVIRONMENT)
    (BUILD / "wanted.txt").write_text(wanted, "utf-8")
    (BUILD / "locked.txt").write_text(locked, "utf-8")
    pip: list[str | Path] = [ENVIRONMENT / "bin/python", "-I", "-m", "pip", "install"]
    pip += ["--quiet", "--disable-pip-version-check", "--no-compile"]
    # With hashes, pip accepts no constraint or other package that lacks one.
    constraints = [] if "--hash" in wanted else ["-c", str(BUILD / "locked.txt")]
    if wanted.strip():
        run(*pip, "-r", BUILD / "wanted.txt", *constraints)
    run(*pip, *tools)
    stamp.write_text(state)


def locked_versions() -> Iterator[tuple[str, str]]:
    """Leaves it to pip if a lock file has several versions, for different platforms."""
    versions: dict[str, set[str]] = {}
    lock = next(filter(None, map(read, LOCKS)), "")
    for row in tomllib.loads(lock).get("package", []):
        if "version" in row:
            versions.setdefault(row["name"], set()).add(row["version"])
    for name, row in (
        json.loads(read("Pipfile.lock") or "{}").get("default", {}).items()
    ):
        if "version" in row:
            versions.setdefault(name, {row["version"].lstrip("=")})
    return ((name, *found) for name, found in versions.items() if len(found) == 1)  # type: ignore[misc]


def stage(patterns: list[str]) -> None:
    shutil.rmtree(STAGE, ignore_errors=True)
    shutil.copytree(BUILD / "dhow_wasi", STAGE / "dhow_wasi")
    shutil.copy(BUILD / "app.py", STAGE / "dhow_entry.py")
    extension = base64.b64decode(read(BUILD / "dhow_wasi/kdf.base64"))
    (STAGE / "_kdf.abi3.so").write_bytes(extension)
    present = set(walk(Path()))
    packed = set(filter(is_packed, present))
    for pattern in patterns:
        is_inside = pattern and pattern[0] != "/" and ".." not in pattern.split("/")
        found = list(Path().glob(pattern)) if is_inside and pattern != "." else []
        if not found:
            sys.exit(
                f"error: dhow.toml: `{pattern}` in `include` matches nothing in the project"
            )
        for match in found:
            # As in a shell, only a pattern that names a hidden file matches one.
            if "/." in f"/{Path(pattern)}" or "/." not in f"/{match}":
                packed.update(walk(match) if match.is_dir() else [match])
    # `dhow build` lists and reports them. One that has changed since is a build product.
    times = json.loads((BUILD / "withheld.json").read_bytes())
    real = {p: os.path.relpath(p.parent.resolve() / p.name) for p in packed}
    withheld = {p for p in packed if times.get(real[p]) == p.stat().st_mtime_ns}
    packed -= withheld
    # It does not know which SQL files are packed, so these are reported below.
    present -= {path for path in withheld if path.suffix != ".sql"}
    sizes = {path: path.stat().st_size for path in packed}
    if sum(sizes.values()) > PACKED_MIB_MAX << 20:
        largest = max(sizes, key=sizes.__getitem__)
        sys.exit(
            f"error: the files to pack exceed {PACKED_MIB_MAX} MiB; move some, such as {largest}, to a volume"
        )
    (STAGE / "app").mkdir()
    for path in packed:
        (STAGE / "app" / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(path, STAGE / "app" / path)
    left = [p for p in map(str, present - packed) if not SOURCE_FILES.fullmatch(p)]
    remark(
        "note: not packed",
        [path for path in left if not DATABASE_FILES.fullmatch(path)],
        "list the files that the program reads in `include` under [app] in dhow.toml",
    )
    remark(
        "note: databases are not packed",
        [path for path in left if DATABASE_FILES.fullmatch(path)],
        "the program keeps its own in a volume; one in `include` would be read-only",
    )
    for path in sorted(present):
        if path.suffix == ".po" and path.with_suffix(".mo") not in packed:
            print(f"warning: {path} is not compiled to a .mo file", file=sys.stderr)


def remark(fact: str, paths: list[str], hint: str) -> None:
    if paths:
        more = f" and {len(paths) - NAMED_MAX} more" if paths[NAMED_MAX:] else ""
        named = ", ".join(sorted(paths)[:NAMED_MAX])
        print(f"{fact}: {named}{more}\nhint: {hint}", file=sys.stderr)


def is_packed(path: Path) -> bool:
    # SQL outside a package is more often a dump than a schema.
    is_schema = path.suffix == ".sql" and path.with_name("__init__.py").exists()
    is_data = not DATA_DIRECTORIES.isdisjoint(path.parent.parts)
    return is_schema or is_data or any(map(path.match, DATA_FILES))


def walk(directory: Path) -> Iterator[Path]:
    for path in directory.iterdir():
        if path.name[0] == "." or path.name in IGNORED_DIRECTORIES:
            continue
        if path.is_file():
            yield path
        elif path.is_symlink() and path.is_dir():
            print(f"warning: the link {path} is not followed", file=sys.stderr)
        elif path.is_dir() and not (path / "pyvenv.cfg").exists():
            yield from walk(path)


if __name__ == "__main__":
    try:
        main()
    except (OSError, ValueError) as error:
        sys.exit(f"error: {error}")
