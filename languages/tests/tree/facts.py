"""Reads the table of process facts, which ../../behaviours/README.md describes."""

import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from rows import Differs, Row, Step

LANGUAGES = Path(__file__).resolve().parents[2]
# The page that lists each program's differences, below docs/.
PAGES = {
    "go": "develop/languages/go.md",
    "node": "reference/nodejs.md",
    "python": "reference/python.md",
    "rust": "develop/languages/rust.md",
}


def fact_rows(program: str) -> Iterator[Row]:
    for row in rows_for(program):
        steps = [step for fact in row["fact"] if (step := step_of(fact, program))]
        if steps:
            yield Row(row["name"], (), steps, row.get("working_dir", ""), variables=row.get("env", {}))


def undocumented(program: str) -> Iterator[str]:
    """Returns a fault for each difference that the program's page does not name."""
    for fact in (fact for row in rows_for(program) for fact in row["fact"] if program in fact):
        if fact[program]["page"] not in (LANGUAGES.parent / "docs" / PAGES[program]).read_text():
            yield f"`{fact['ask']}` differs, but docs/{PAGES[program]} lacks {fact[program]['page']!r}"


def rows_for(program: str) -> list[dict[str, Any]]:
    table = tomllib.loads((LANGUAGES / "behaviours/facts.toml").read_text())
    return [row for row in table["row"] if program in row.get("programs", PAGES)]


def step_of(fact: dict[str, Any], program: str) -> Step | None:
    match fact.get(program):
        case None:
            return Step(fact["ask"], fact["answer"])
        case {"answer": answer, "page": page}:
            return Step(fact["ask"], fact["answer"], (Differs((program,), answer, page),))
    return None
