"""Downloads the files that uv does not install: source distributions, and wheels for WASI."""

import base64
import contextlib
import hashlib
import netrc
import os
import re
import shutil
import ssl
import tempfile
import urllib.parse
import urllib.request
from pathlib import Path

from . import indexes, sources, tools
from .resolution import File
from .system import CACHE

TIMEOUT_SECONDS = 60
URL_VARIABLES = ("UV_DEFAULT_INDEX", "UV_INDEX", "UV_INDEX_URL", "UV_EXTRA_INDEX_URL")


def download(file: File, locked: tuple[str, ...]) -> Path:
    """Returns a file in the cache, whose name is its verified hash."""
    folder = CACHE / "downloads"
    if file.sha256 and (folder / file.sha256).exists():
        return _checked(folder / file.sha256, file, locked)
    folder.mkdir(parents=True, exist_ok=True)
    name = file.url.rpartition("/")[2]
    request = urllib.request.Request(file.url)
    if secret := _credentials(urllib.parse.urlsplit(file.url).hostname):
        encoded = base64.b64encode(secret.encode()).decode()
        request.add_unredirected_header("Authorization", f"Basic {encoded}")
    context = ssl.create_default_context(cafile=tools.settings().get("SSL_CERT_FILE"))
    with tempfile.TemporaryDirectory(dir=folder) as work:
        try:
            with (
                urllib.request.urlopen(
                    request, timeout=TIMEOUT_SECONDS, context=context
                ) as answer,
                open(Path(work, "file"), "wb") as copy,
            ):
                shutil.copyfileobj(answer, copy)
        except OSError as error:
            raise OSError(f"downloading {name}: {error}") from None
        found = hashlib.sha256(Path(work, "file").read_bytes()).hexdigest()
        return _checked(Path(work, "file"), file, locked).replace(folder / found)


def _checked(path: Path, file: File, locked: tuple[str, ...]) -> Path:
    content = path.read_bytes()
    for hashes in (locked, [f"sha256:{file.sha256}"] if file.sha256 else []):
        pairs = [it.split(":", 1) for it in hashes]
        if pairs and all(hashlib.new(a, content).hexdigest() != h for a, h in pairs):
            raise ValueError(f"{file.url.rpartition('/')[2]} has an unexpected hash")
    return path


def _credentials(host: str | None) -> str | None:
    """Takes them from an index on that host, in its URL or uv's variables, or from ~/.netrc."""
    search = indexes.of_project(sources.of_project())
    variables = os.environ | tools.settings() | search.variables
    urls = [variables.get(name, "") for name in URL_VARIABLES]
    for word in " ".join([*map(os.path.expandvars, search.options), *urls]).split():
        url = urllib.parse.urlsplit(word[word.find("http") :])
        prefix = "UV_INDEX_" + re.sub(r"\W", "_", word.partition("=")[0]).upper()
        if url.hostname == host and url.username:
            return urllib.parse.unquote(f"{url.username}:{url.password or ''}")
        if url.hostname == host and (password := os.environ.get(f"{prefix}_PASSWORD")):
            return f"{os.environ.get(f'{prefix}_USERNAME', '')}:{password}"
    with contextlib.suppress(OSError, netrc.NetrcParseError):
        if entry := netrc.netrc().hosts.get(host or ""):
            return f"{entry[0]}:{entry[2]}"
    return None
