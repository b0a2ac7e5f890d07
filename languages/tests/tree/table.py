"""Builds one program in the current directory, and runs the table with it natively and in the cluster."""

import argparse
import contextlib
import itertools
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from builds import BUILDS
from facts import fact_rows, undocumented
from rows import ROWS, SHARED, UPDATE, Row, Step
from sides import InCluster, Native, Scripts, add_image_files, apply, dhow, phases

# Python's image must have the name of its project, which is that of the folder.
IMAGE = Path.cwd().name
# Includes the compilation of an interpreter on a busy machine.
START_SECONDS_MAX = 300
RUN_SECONDS_MAX = 60
POLL_SECONDS = 0.5
# Names in the root that hold the program, or that belong to only one side.
SYSTEM_NAMES = {"app/", "app.wasm", "bin/", "dev/", "lib/", "lib64/", "proc/", "run/", "usr/", "var/"}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", choices=BUILDS)
    parser.add_argument("--only", default="", metavar="TEXT", help="run the rows whose names contain this")
    args = parser.parse_args()
    rows = [row for row in [*ROWS, *fact_rows(args.program)] if args.program in row.programs and args.only in row.name]
    if not rows:
        parser.error("no row matches")
    build = BUILDS[args.program]
    make_program(args.program)
    interpreter = Path(shell(build.interpreter).strip()).resolve() if build.interpreter else None

    names = [f"{args.program}-{index}" for index in range(len(rows))]
    faults = list(undocumented(args.program))
    with contextlib.ExitStack() as stack:
        for name, row in zip(names, rows, strict=True):
            native = Native(name, row, scripts_of(row), build, interpreter)
            stack.callback(native.stop)
            update(native, row)
            wait(native.has_ended, RUN_SECONDS_MAX, pause=0.01)
            faults += judge(native, row, args.program)

    runs = [InCluster(name, row, scripts_of(row), build, IMAGE) for name, row in zip(names, rows, strict=True)]
    pods = {pod for run in runs for pod in run.pods}
    apply([item for run in runs for item in run.objects])
    wait(lambda: any(phase != "Pending" for pod, phase in phases().items() if pod in pods), START_SECONDS_MAX)
    for run, row in zip(runs, rows, strict=True):
        update(run, row)
    wait(lambda: pods <= {pod for pod, phase in phases().items() if phase in ("Succeeded", "Failed")}, RUN_SECONDS_MAX)
    for run, row in zip(runs, rows, strict=True):
        faults += judge(run, row, args.program)

    print(*faults, f"{len(rows)} rows, {len(faults)} faults", sep="\n")
    sys.exit(bool(faults))


def make_program(program: str) -> None:
    shutil.copytree(Path(__file__).with_name("programs") / program, ".", dirs_exist_ok=True)
    for folder in ("image", "native"):
        Path(folder).mkdir()
    shell(BUILDS[program].commands)
    add_image_files(Path("image", BUILDS[program].root))
    dhow("push", "image", IMAGE)


def shell(commands: str) -> str:
    return subprocess.check_output(["sh", "-ec", commands], text=True)


def steps_of(row: Row) -> Iterator[Step]:
    """Adds the steps with which two Pods take turns."""
    turn = 1
    for index, step in enumerate(row.steps):
        if step.actor not in (0, turn):
            yield Step(f"create {SHARED.path}/turn-{index}", actor=turn)
            turn = step.actor
            yield Step(f"await {SHARED.path}/turn-{index}", actor=turn)
        if step != UPDATE:
            yield step


def scripts_of(row: Row) -> Scripts:
    scripts: Scripts = {}
    for step in steps_of(row):
        scripts.setdefault(step.actor, []).append(step.operation)
    return scripts


def update(run: Native | InCluster, row: Row) -> None:
    """Updates the row's volumes, if it asks for that, once the program has answered the steps before."""
    if UPDATE in row.steps:
        answers = "".join(f"{step.answer}\n" for step in row.steps[: row.steps.index(UPDATE)])
        wait(lambda: run.output(1).startswith(answers), RUN_SECONDS_MAX)
        run.update()


def wait(is_done: Callable[[], bool], seconds: float, pause: float = POLL_SECONDS) -> None:
    """Returns after the time limit too. The missing answers then show what has not happened."""
    deadline = time.monotonic() + seconds
    while not is_done() and time.monotonic() < deadline:
        time.sleep(pause)


def judge(run: Native | InCluster, row: Row, program: str) -> Iterator[str]:
    is_native = isinstance(run, Native)
    for actor in scripts_of(row):
        steps = [step for step in steps_of(row) if step.actor == actor]
        for step, line in itertools.zip_longest(steps, run.output(actor).splitlines()):
            place = f"{'natively' if is_native else 'in the cluster'}, {row.name}"
            if step is None:
                yield f"{place}: further output `{line}`"
                continue
            if line is None:
                yield f"{place}: `{step.operation}` has not answered"
                break
            differences = [it for it in step.differences if program in it.programs and (it.natively or not is_native)]
            expected = differences[0].answer if differences else step.answer
            answer = normalize(line, run)
            if not (answer == expected if row.variables is None else re.fullmatch(expected, answer)):
                yield f"{place}: `{step.operation}` gives `{answer}` instead of `{expected}`"


def normalize(line: str, run: Native | InCluster) -> str:
    match line.split(" "):
        case ["errno", number]:
            return run.ERRORS.get(int(number), line)
        case ["names", *names]:
            return " ".join(sorted(name for name in names if name not in SYSTEM_NAMES))
    return line


if __name__ == "__main__":
    main()
