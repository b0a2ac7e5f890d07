"""Measures a FastAPI application on Dhow, under uvicorn and as a handler, beside native uvicorn. It needs `wrk`."""

import argparse
import os
import re
import shutil
import subprocess
import tempfile
from contextlib import AbstractContextManager
from pathlib import Path
from statistics import median

import servers
from measure import cost_ms, figure

SOURCE = """from fastapi import FastAPI
from fastapi.responses import PlainTextResponse
from pydantic import BaseModel, Field

app = FastAPI()

class Item(BaseModel):
    name: str = Field(min_length=2)
    price: float = Field(gt=0)
    tags: list[str] = []

@app.get("/")
async def hello():
    return PlainTextResponse("Hello")

@app.post("/items")
async def create(item: Item) -> Item:
    return item
"""
POST = """wrk.method = "POST"
wrk.headers["content-type"] = "application/json"
wrk.body = '{"name": "tea", "price": 2.5, "tags": ["green", "loose"]}'
"""
# The accelerators are the peer's alone, because a build leaves them out.
PEER = ".dhow/venv/bin/python -m uvicorn web:app --no-access-log --port {port}"
SECONDS = 3
ROUNDS = 5


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("dhow", type=Path, help="the binary to measure")
    dhow = parser.parse_args().dhow.resolve()
    with tempfile.TemporaryDirectory() as data, tempfile.TemporaryDirectory() as folder:
        project = Path(folder) / "web"
        project.mkdir()
        (project / "requirements.txt").write_text("fastapi\nuvicorn\n")
        (project / "web.py").write_text(SOURCE)
        (project / "dhow.toml").write_text('[app]\nentry = "web:app"\n')
        (Path(data) / "post.lua").write_text(POST)
        # The first build fills the caches.
        subprocess.run([dhow, "build"], cwd=project, stdout=2, check=True)
        shutil.rmtree(project / ".dhow")
        # With this import, the handler's program can run uvicorn too.
        (project / "server.py").write_text("import uvicorn\n")
        before = sum(os.times()[2:4])
        subprocess.run([dhow, "build"], cwd=project, stdout=2, check=True)
        figure("FastAPI: processor time of a build with cached packages", f"{sum(os.times()[2:4]) - before:.0f} s")
        subprocess.run([".dhow/venv/bin/pip", "install", "--quiet", "uvloop", "httptools"], cwd=project, check=True)
        with servers.cluster(dhow, Path(data), project) as cluster:
            cluster.dhow("push", ".dhow/app.wasm", "web")
            fresh = deploy(cluster, "fresh", "1", [])
            cluster.wait_for_optimized_code(1)
            command = ["uvicorn", "web:app", "--no-access-log", "--host=0.0.0.0", "--port=8080"]
            sides = {
                "uvicorn": deploy(cluster, "uvicorn", "1", command),
                "handler": deploy(cluster, "kept", "10000", []),
            }
            with peer(PEER, project) as native, peer(f"{PEER} --loop asyncio --http h11", project) as plain:
                sides |= {"native": native, "native without accelerators": plain}
                rounds = [{name: post_ms(it, cluster.data) for name, it in sides.items()} for _ in range(ROUNDS + 1)]
            costs = {name: median(one[name] for one in rounds[1:]) for name in sides}
            for name, cost in costs.items():
                figure(f"FastAPI: a validated POST, {name}", f"{cost:.2f} ms, {cost / costs['native']:.1f} times")
            starts = [cost_ms(fresh, SECONDS) for _ in range(ROUNDS)]
            figure("FastAPI: a request to a new handler instance", f"{median(starts):.0f} ms")


def deploy(cluster: servers.Cluster, name: str, reuse: str, command: list[str]) -> servers.Server:
    container = {"name": "web", "image": "web", "command": command}
    metadata = {"annotations": {"dhow.dev/http-reuse": reuse}}
    return cluster.deploy(name, {"metadata": metadata, "spec": {"containers": [container]}})


def peer(command: str, project: Path) -> AbstractContextManager[servers.Server]:
    return servers.peer(servers.Template("python", "uvicorn", "", command), project)


def post_ms(server: servers.Server, data: Path) -> float:
    command = ["wrk", "-t1", "-c4", f"-s{data}/post.lua", f"http://127.0.0.1:{server.port}/items"]
    # A handler's instances have ended since the last round.
    subprocess.check_output([*command, "-d2"])
    before = server.processor_seconds()
    report = subprocess.check_output([*command, f"-d{SECONDS}"], text=True)
    found = re.search(r"(\d+) requests in", report)
    if not found or "Non-2xx" in report or "Socket errors" in report:
        raise RuntimeError(report)
    return (server.processor_seconds() - before) * 1000 / int(found[1])


if __name__ == "__main__":
    main()
