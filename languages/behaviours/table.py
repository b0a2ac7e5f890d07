"""Compares an application that runs natively with the same one in a cluster. See README.md."""

import argparse
import json
import sys
from collections.abc import Callable
from http.client import HTTPException
from pathlib import Path

from client import Answer, Client
from rows import ROWS
from upstream import Upstream

HERE = Path(__file__).resolve().parent


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("native_url")
    parser.add_argument("cluster_url")
    parser.add_argument("--language", required=True, help="the name of its folder")
    parser.add_argument("--upstream-port", required=True, type=int)
    parser.add_argument("--ca", required=True)
    parser.add_argument("--ca-key", required=True)
    parser.add_argument("--only", default="", help="run the rows whose names contain this")
    args = parser.parse_args()

    known = json.loads((HERE.parent / args.language / "tests/app/differences.json").read_text())
    page = (HERE.parents[1] / "docs/develop/languages" / f"{args.language}.md").read_text()
    upstream = Upstream(args.upstream_port, args.ca, args.ca_key)
    native = Client(args.native_url, upstream, "127.0.0.1")
    cluster = Client(args.cluster_url, upstream, "host.dhow.internal")

    failures = [f"{name}: no such row" for name in known.keys() - {row[0] for row in ROWS}]
    failures += [f"{name}: the docs lack its error" for name in known if known[name].get("error", "") not in page]
    rows = [row for row in ROWS if args.only in row[0]]
    for name, probe, expected in rows:
        natively, in_cluster = observe(native, probe), observe(cluster, probe)
        match known.get(name):
            case {"error": text}:
                passes = natively == expected != in_cluster and is_loud(cluster.last, text)
            case {"both": _}:
                passes = natively == in_cluster != expected
            case _:
                passes = natively == in_cluster == expected
        if not passes:
            failures.append(
                f"{name}: expected {expected!r:.300}, known difference: {known.get(name)}\n"
                f"  native:  {describe(natively, native.last)}\n"
                f"  cluster: {describe(in_cluster, cluster.last)}"
            )
    print(*failures, f"{len(rows)} rows, {len(known)} known differences, {len(failures)} failures", sep="\n")
    return 1 if failures or not rows else 0


def observe(client: Client, probe: Callable[[Client], object]) -> object:
    """Returns the observation, or an exception, which equals nothing else."""
    client.last = None
    try:
        return probe(client)
    except (OSError, HTTPException, LookupError, ValueError, TypeError) as error:
        return error


def is_loud(answer: Answer | None, text: str) -> bool:
    return answer is not None and answer.status >= 500 and text.encode() in answer.body


def describe(observation: object, last: Answer | None) -> str:
    return f"{observation!r:.300}" + (f" (last answer: {last.status} {last.body!r:.400})" if last else "")


if __name__ == "__main__":
    sys.exit(main())
