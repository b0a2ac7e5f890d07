"""Compares what a bad sector costs with two `dhow` binaries, and what checksums, backups and scrubs cost."""

import argparse
import contextlib
import functools
import os
import shutil
import sqlite3
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from compare import report
from nodes import SECTOR_BYTES, Agent, Ledger, Nodes, enter_namespaces, wait_for

ROWS = 600
# The number of claims for each figure of lost rows. Each has its bad sector at another place.
POSITIONS = 5
IDLE_SECONDS = 10
REPAIR_SECONDS = 20
ROUNDS = 8
COMMITS_PER_ROUND = 400
IDLE_VOLUME_MIB = 200
FILES = 50_000
SCRUB_MIB = 1024
SCRUB_SECONDS_MAX = 30
SCRUB_OFTEN = "--scrub-period=10s"


def used_sectors(path: Path) -> list[int]:
    content = path.read_bytes() if path.exists() else b""
    return [at for at in range(0, len(content), SECTOR_BYTES) if any(content[at : at + SECTOR_BYTES])]


def zero_sector(agent: Agent, path: Path, position: int) -> None:
    used = used_sectors(path)
    agent.disk.zero(path, used[(2 * position + 1) * len(used) // (2 * POSITIONS)])


def commit_rows(ledger: Ledger) -> None:
    ledger.wait()
    for row in range(ROWS):
        ledger.call(f"/append/{row}")


def lost_rows(ledger: Ledger) -> int:
    """Counts the rows that the program lacks. If its query fails, SQLite looks up each row in a copy of the files."""
    with contextlib.suppress(TimeoutError):
        rows = wait_for("rows", lambda: [ledger.call("/rows")], REPAIR_SECONDS)[0]
        return len(set(range(ROWS)) - set(map(int, rows.split())))
    database = ledger.database()
    folder = shutil.copytree(database.parent, ledger.nodes.cluster.home / f"salvage-{ledger.name}")
    found = 0
    with contextlib.closing(sqlite3.connect(folder / database.name)) as connection:
        for row in range(ROWS):
            with contextlib.suppress(sqlite3.DatabaseError):
                found += len(connection.execute("SELECT data FROM rows WHERE id = ?", [row]).fetchall())
    return ROWS - found


def damage(binary: str) -> list[list[int]]:
    """Returns the lost rows of each replicated claim, and of each local one."""
    with contextlib.ExitStack() as stack:
        nodes = Nodes(stack, binary, agents=2)
        primary, other = nodes.agents
        # The log of a small claim is short, so most rows are in the database.
        replicated = [Ledger(nodes, f"replicated-{number}", "replicated", "16Mi") for number in range(POSITIONS)]
        local = [Ledger(nodes, f"local-{number}", "local", "200Mi", stays_open=True) for number in range(POSITIONS)]
        pool = stack.enter_context(ThreadPoolExecutor(2 * POSITIONS))
        list(pool.map(commit_rows, replicated + local))
        time.sleep(IDLE_SECONDS)

        # The copies miss one commit, as during an update of their agent.
        for position, ledger in enumerate(replicated):
            if ledger.primary() is not primary:
                raise RuntimeError(f"{ledger.name} is not on the node that it prefers")
            zero_sector(primary, ledger.database(), position)
        other.kill()
        for ledger in replicated:
            with contextlib.suppress(OSError):
                ledger.call(f"/append/{ROWS}")
        other.start()
        with contextlib.suppress(TimeoutError):
            wait_for("copies in sync", lambda: all(ledger.is_in_sync() for ledger in replicated), REPAIR_SECONDS)

        # The crash also empties SQLite's caches, which would hide the damage.
        primary.kill()
        for position, ledger in enumerate(local):
            log = Path(f"{ledger.database()}-wal")
            zero_sector(primary, log if used_sectors(log) else ledger.database(), position)
        primary.start()
        lost = list(pool.map(lost_rows, replicated + local))
        return [lost[:POSITIONS], lost[POSITIONS:]]


def losses(binaries: list[str], _scale: float) -> None:
    with ThreadPoolExecutor() as pool:
        old, new = pool.map(damage, binaries)
    for case, *sides in zip(["lost-with-copy", "lost-without-copy"], old, new, strict=True):
        medians = " and ".join(f"{statistics.median(lost):.0f}" for lost in sides)
        print(f"{case}: {medians} of {ROWS} rows; at most {max(sides[0])} and {max(sides[1])}", flush=True)


def commits(binaries: list[str], scale: float) -> None:
    count = round(COMMITS_PER_ROUND * scale)

    def rate(ledger: Ledger) -> float:
        begun = time.perf_counter()
        ledger.call(f"/readings/{count}")
        return count / (time.perf_counter() - begun)

    for storage_class, agents in [("local", 1), ("replicated", 2)]:
        with contextlib.ExitStack() as stack:
            ledgers = [Ledger(Nodes(stack, binary, agents), "ledger", storage_class, "500Mi") for binary in binaries]
            for ledger in ledgers:
                ledger.wait()
                rate(ledger)
            before = [ledger.nodes.written_bytes() for ledger in ledgers]
            report(f"commits-{storage_class}", "a second", ROUNDS, [functools.partial(rate, it) for it in ledgers])
            # Checkpoints and checksums that were put off count too.
            time.sleep(IDLE_SECONDS)
            after = [ledger.nodes.written_bytes() for ledger in ledgers]
        old, new = ((end - start) / (ROUNDS * count) for start, end in zip(before, after, strict=True))
        print(f"bytes-{storage_class}: {old:.0f} and {new:.0f} for each commit; ratio {new / old:.2f}", flush=True)


def start_filled(stack: contextlib.ExitStack, binary: str, mib: int) -> Ledger:
    ledger = Ledger(Nodes(stack, binary, agents=1), "ledger", "local", "2Gi")
    ledger.wait()
    for done in range(0, mib, 16):
        ledger.call(f"/fill/{min(16, mib - done)}")
    return ledger


def backup_writes(binaries: list[str], scale: float) -> None:
    mib = round(IDLE_VOLUME_MIB * scale)
    shares = []
    with contextlib.ExitStack() as stack:
        ledgers = [start_filled(stack, binary, mib) for binary in binaries]
        time.sleep(IDLE_SECONDS)
        for nodes in (ledger.nodes for ledger in ledgers):
            before = nodes.written_bytes()
            nodes.back_up()
            shares.append(100 * (nodes.written_bytes() - before) / (mib << 20))
    print(f"backup-writes: {shares[0]:.2f} and {shares[1]:.2f} % of a volume of {mib} MiB", flush=True)


def extra_memory(binary: str, files: int) -> float:
    """Returns the MB by which a backup raises the agent's anonymous memory."""
    with contextlib.ExitStack() as stack:
        ledger = start_filled(stack, binary, 0)
        nodes = ledger.nodes
        agent = nodes.agents[0]
        ledger.add_files(files)
        # A new process has no freed memory to reuse.
        agent.stop()
        agent.start()
        ledger.wait()
        before = peak = agent.anonymous_bytes()
        with ThreadPoolExecutor() as pool:
            backup = pool.submit(nodes.back_up)
            while not backup.done():
                peak = max(peak, agent.anonymous_bytes())
                time.sleep(0.01)
            backup.result()
    return (peak - before) / 1e6


def backup_memory(binaries: list[str], scale: float) -> None:
    files = round(FILES * scale)
    with ThreadPoolExecutor() as pool:
        old, new = pool.map(functools.partial(extra_memory, files=files), binaries)
    print(f"backup-memory: {old:.0f} and {new:.0f} MB for {files} files", flush=True)


def scrub_cost(binary: str, mib: int) -> str:
    """Measures the whole agent while it reads the volume, or for the first part of a scrub that takes long."""
    if subprocess.run([binary, "agent", SCRUB_OFTEN, "--help"], capture_output=True, check=False).returncode != 0:
        return "no scrub"
    with contextlib.ExitStack() as stack:
        ledger = start_filled(stack, binary, mib)
        agent = ledger.nodes.agents[0]
        agent.stop()
        agent.start(SCRUB_OFTEN)
        ledger.wait()
        idle = agent.read_bytes()
        wait_for("a scrub", lambda: agent.read_bytes() - idle > (mib << 20) / 100)
        begun = time.perf_counter()
        processor = agent.processor_seconds()
        first = agent.read_bytes()
        with contextlib.suppress(TimeoutError):
            wait_for("the scrub's end", lambda: agent.read_bytes() - idle >= 0.95 * (mib << 20), SCRUB_SECONDS_MAX)
        used = agent.processor_seconds() - processor
        seconds = time.perf_counter() - begun
        read = (agent.read_bytes() - first) / (1 << 20)
    return f"{100 * used / seconds:.1f} % of a core ({read:.0f} of {mib} MiB in {seconds:.0f} s)"


def scrub(binaries: list[str], scale: float) -> None:
    costs = [scrub_cost(binary, round(SCRUB_MIB * scale)) for binary in binaries]
    print(f"scrub: {' and '.join(costs)}", flush=True)


CASES: dict[str, Callable[[list[str], float], None]] = {
    "lost": losses,
    "commits": commits,
    "backup-writes": backup_writes,
    "backup-memory": backup_memory,
    "scrub": scrub,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", nargs=2, metavar="DHOW", help="the old binary and the new one")
    parser.add_argument("--scale", type=float, default=1, help="the factor for all sizes but the rows; 0.01 to 1")
    parser.add_argument("--only", nargs="+", choices=CASES, default=CASES)
    args = parser.parse_args()
    if not 0.01 <= args.scale <= 1:
        parser.error("--scale must be between 0.01 and 1")
    if os.geteuid() != 0:
        sys.exit("this benchmark mounts disk images, so it must run as root")
    enter_namespaces()
    for case in args.only:
        CASES[case](args.binaries, args.scale)


if __name__ == "__main__":
    main()
