"""Downloads the files that uv does not install: source distributions, and wheels for WASI."""

import base64
import contextlib
import hashlib
import netrc
import os
import shutil
import ssl
import tempfile
import urllib.parse
import urllib.request
from pathlib import Path

from . import tools
from .resolution import INDEXES, File
from .system import BUILD, CACHE, read

TIMEOUT_SECONDS = 60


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
    """Takes them from the URL of an index on that host, or from ~/.netrc."""
    options = " ".join(INDEXES.findall(read(BUILD / "requirements.txt")))
    variables = os.environ | tools.settings()
    urls = [variables.get(name, "") for name in ("UV_INDEX_URL", "UV_EXTRA_INDEX_URL")]
    for word in " ".join([os.path.expandvars(options), *urls]).split():
        url = urllib.parse.urlsplit(word[word.find("http") :])
        if url.hostname == host and url.username:
            return urllib.parse.unquote(f"{url.username}:{url.password or ''}")
    with contextlib.suppress(OSError, netrc.NetrcParseError):
        if entry := netrc.netrc().hosts.get(host or ""):
            return f"{entry[0]}:{entry[2]}"
    return None
