"""Compiles the extensions of a package that is written in Rust, once for all projects."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import tarfile
import time
import tomllib
from pathlib import Path

from .downloads import download
from .resolution import Package
from .system import (
    BUILD,
    CACHE,
    NEEDS_C,
    PYTHON,
    Failure,
    digest,
    exclusively,
    output,
    read,
    say,
)

TARGET = "wasm32-wasip2"
SUFFIX = f".cpython-{PYTHON.replace('.', '')}-wasm32-wasi.so"
PYO3 = (
    f"implementation=CPython\nversion={PYTHON}\nshared=true\npointer_width=32\n"
    "suppress_build_script_link_lines=true\n"
)
# Exporting all symbols would make the library several times larger.
LINK = "--shared --experimental-pic --unresolved-symbols=import-dynamic --no-export-dynamic"
# Packages ask for link-time optimization, which takes several times longer.
PROFILE = {"CODEGEN_UNITS": "4", "LTO": "off", "OPT_LEVEL": "2", "STRIP": "true"}
TOO_OLD = re.compile(r"is newer than PyO3's maximum supported version")
# Older releases of PyO3 use `std::os::wasi`, which is stable only for WASI 0.1.
NEEDS_RUST = (
    "is written in Rust. Install Rust from https://rustup.rs, and run "
    f"`rustup target add {TARGET}`"
)
NEEDS_WASI_FEATURE = "unstable library feature `wasip2`"
WRAPPER = """#!/bin/sh
[ "$3" = pyo3 ] || exec "$@"
RUSTC_BOOTSTRAP=pyo3 exec "$@" '-Zcrate-attr=feature(wasip2)'
"""
USES_C = re.compile(r"cc-rs|openssl|cffi|pkg-config", re.IGNORECASE)


def version() -> str:
    """Returns "" if Rust or its target is missing."""
    with contextlib.suppress(OSError, Failure):
        libraries = output("rustc", "--print=target-libdir", f"--target={TARGET}")
        if os.path.isdir(libraries.strip()):
            return output("rustc", "--version")
    return ""


def extensions(item: Package, modules: list[str]) -> Path:
    """Returns a folder with the library of each module. A failure completes "NAME ..."."""
    if not item.source:
        raise Failure(
            "is written in Rust, and its source distribution is not available"
        )
    if not (rust := version()):
        raise Failure(NEEDS_RUST)
    archive = download(item.source, item.hashes)
    key = digest(archive.name, rust, modules, PYO3, LINK, PROFILE)
    result = CACHE / f"{item.name}-{item.version}-{key}"
    with exclusively(result):
        if not result.exists():
            say(f"compiling {item.line} for WebAssembly, once for all projects")
            started = time.monotonic()
            _compile(archive, modules, result)
            say(f"compiled {item.line} in {time.monotonic() - started:.0f} s")
    return result


def _compile(archive: Path, modules: list[str], result: Path) -> None:
    """Keeps its work after a failure, so that the next attempt is quick."""
    work = Path(f"{result}.work").absolute()
    if not (work / "source").exists():
        unpack(archive, work / "unpacked")
        next((work / "unpacked").iterdir()).rename(work / "source")
    # Rust's library asks for `-lc`. Its functions come from the interpreter's C library.
    (work / "libc.a").write_text("!<arch>\n")
    if not (work / "pyo3.txt").exists():
        (work / "pyo3.txt").write_text(PYO3)
    for module in modules:
        library = work / "out" / (module.replace(".", "/") + SUFFIX)
        library.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(_cargo(work, *crate(work / "source", module)), library)
    (work / "out").rename(result)
    shutil.rmtree(work)


def unpack(archive: Path, folder: Path) -> None:
    """Writes only plain files, since `tarfile` has no safe mode before Python 3.11.4."""
    with tarfile.open(archive) as tar:
        for member in tar:
            name = Path(member.name)
            if name.is_absolute() or ".." in name.parts:
                raise Failure(f"has the path {member.name} in its source distribution")
            # A link becomes a copy, if its target is a file of the archive.
            with contextlib.suppress(KeyError):
                if content := tar.extractfile(member):
                    (folder / name).parent.mkdir(parents=True, exist_ok=True)
                    (folder / name).write_bytes(content.read())
                    (folder / name).chmod(0o755 if member.mode & 0o100 else 0o644)


def crate(source: Path, module: str) -> tuple[Path, list[str]]:
    """Returns the manifest and the features that make a module."""
    project = source / "pyproject.toml"
    tools = tomllib.loads(project.read_text("utf-8") if project.exists() else "")
    tools = tools.get("tool", {})
    listed = tools.get("setuptools-rust", {}).get("ext-modules", [])
    settings = next((it for it in listed if it["target"] == module), None)
    settings = settings or tools.get("maturin", {})
    features = settings.get("features", [])
    if path := settings.get("manifest-path", settings.get("path")):
        return source / path, features
    manifests = sorted(source.rglob("Cargo.toml"), key=lambda path: len(path.parts))
    for manifest in manifests:
        if "cdylib" in manifest.read_text("utf-8"):
            return manifest, features
    if not manifests:
        raise Failure("has a native extension without a Cargo.toml")
    return manifests[0], features


def _cargo(work: Path, manifest: Path, features: list[str]) -> str:
    # All projects share the result, so one project's settings must not shape it.
    own = re.compile(r"CARGO_(PROFILE|BUILD_TARGET)|.*RUSTFLAGS$|PYO3_")
    variables = {k: v for k, v in os.environ.items() if not own.match(k)}
    variables |= {f"CARGO_PROFILE_RELEASE_{k}": v for k, v in PROFILE.items()}
    variables |= {
        "CARGO_ENCODED_RUSTFLAGS": f"--remap-path-prefix={Path.home()}=~",
        "CARGO_TARGET_DIR": str(work / "target"),
        "PYO3_BUILD_EXTENSION_MODULE": "1",
        "PYO3_CONFIG_FILE": str(work / "pyo3.txt"),
        # Build scripts may run Python with the package's dependencies.
        "PYTHON": str((BUILD / "venv/bin/python").absolute()),
        "RUSTUP_TOOLCHAIN": output("rustc", "--print=sysroot").strip(),
    }
    wrapper = work / "rustc.sh"
    variables |= {"RUSTC_WRAPPER": str(wrapper)} if wrapper.exists() else {}
    command = ["cargo", "rustc", "--lib", "--release", f"--target={TARGET}"]
    command += ["--locked"] if any((work / "source").rglob("Cargo.lock")) else []
    command += [f"--manifest-path={manifest}", f"--features={','.join(features)}"]
    command += ["--crate-type=cdylib", "--message-format=json-render-diagnostics"]
    command += ["--", "-Clinker=rust-lld", "-Clink-self-contained=no", f"-L{work}"]
    command += [f"-Clink-arg={argument}" for argument in LINK.split()]
    log = []
    with (
        open(work / "messages.json", "w") as messages,
        subprocess.Popen(
            command,
            cwd=work,
            env=variables,
            stdout=messages,
            stderr=subprocess.PIPE,
            encoding="utf-8",
            errors="replace",
        ) as cargo,
    ):
        for line in cargo.stderr or ():
            log.append(line)
            if line.lstrip().startswith("Compiling "):
                say(" ".join(line.split()[:3]))
    (work / "cargo.log").write_text("".join(log), "utf-8")
    if cargo.returncode and NEEDS_WASI_FEATURE in "".join(log) and not wrapper.exists():
        wrapper.write_text(WRAPPER)
        wrapper.chmod(0o755)
        return _cargo(work, manifest, features)
    if cargo.returncode:
        problem = explain("".join(log))
        if problem != NEEDS_C and _update_libc(work, manifest):
            return _cargo(work, manifest, features)
        raise Failure(f"{problem} (see {work / 'cargo.log'})")
    rows = map(json.loads, (work / "messages.json").read_text().splitlines())
    files = [file for row in rows for file in row.get("filenames", [])]
    return str([file for file in files if file.endswith(".wasm")][-1])


def _update_libc(work: Path, manifest: Path) -> bool:
    """Returns whether there is a newer release of the crate `libc` than the locked one.

    Packages are not tested on WASI, so their locks can have a `libc` that lacks what their
    other crates need there.
    """
    locks = sorted((work / "source").rglob("Cargo.lock"))
    before = list(map(read, locks))
    with contextlib.suppress(Failure):
        output("cargo", "update", f"--manifest-path={manifest}", "libc")
    is_changed = before != list(map(read, locks))
    if is_changed:
        say("trying again with the latest release of the crate libc")
    return is_changed


def explain(log: str) -> str:
    errors = log[log.find("error") :]
    if TOO_OLD.search(errors):
        return f"is too old for Python {PYTHON}. Use a newer version"
    if USES_C.search(errors):
        return NEEDS_C
    return f"does not compile for WebAssembly: {errors.partition(chr(10))[0]}"
