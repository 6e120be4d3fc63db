"""Decides what a run of `.ci/run` includes: `python -m tests.ci_plan` prints it as shell variables.

CI has only a fresh clone, so `.ci/passed.toml` holds the last commit that passed and the share that is due. Only a
whole passing run advances that file, with `python -m tests.ci_plan passed COMMIT SHARE`. So no edit escapes a share
that fails; only `DAYS_PER_SHARE` without a record do. This module needs no library, because it runs before the
installations.
"""

import shlex
import subprocess
import sys
import tomllib
from datetime import date
from pathlib import Path
from typing import NamedTuple

from tests import parts

ROOT = Path(__file__).parents[1]
RECORD = ".ci/passed.toml"
SHARES = range(1, 25)
"""With fewer shares CI takes longer. With more, a broken long test stays unnoticed for more runs."""
TURNS = (("windows", "site"), ("lowest", "meshes"), ("torch", "installs"), ("bpy", "static"))
"""The stages that come with the shares, in turn. The first of each pair is so long that only one fits into a run."""
DAYS_PER_SHARE = 4
"""If nobody commits a record, the next share is due after this time. A shorter one could hide a failure before it is
fixed, and a longer one leaves the other shares unchecked."""


class Plan(NamedTuple):
    """What is due besides the stages of every run.

    Attributes:
        changed: the folders and modules whose process tests all run.
    """

    share: int
    changed: list[str]
    long_stage: str
    short_stages: list[str]


def make_plan(root: Path, today: date) -> Plan:
    record = tomllib.loads((root / RECORD).read_text(encoding="utf-8"))
    share = _advance(record["share"], max(0, (today - record["date"]).days) // DAYS_PER_SHARE)
    long_stage, short_stage = TURNS[find_turn(share)]
    files = _list_changed_files(root, record["commit"])
    if files is None:
        return Plan(share, [parts.EVERYTHING], long_stage, sorted(parts.PARTS_OF_STAGES))
    changed = set()
    for tests in map(parts.find_tests, files):
        changed |= {parts.EVERYTHING} if tests is None else tests
    if parts.EVERYTHING in changed:
        changed = {parts.EVERYTHING}
    return Plan(share, sorted(changed), long_stage, sorted({short_stage, *parts.find_stages(files)}))


def find_turn(share: int) -> int:
    return SHARES.index(share) % len(TURNS)


def record_pass(root: Path, commit: str, share: int, today: date) -> None:
    lines = (
        "# Written by a passing `.ci/run`: its commit and date, and the share that is due next. Commit this file.",
        f'commit = "{commit}"',
        f"date = {today}",
        f"share = {_advance(share, 1)}",
    )
    (root / RECORD).write_text("\n".join(lines) + "\n", encoding="utf-8")


def _advance(share: int, steps: int) -> int:
    return SHARES[(SHARES.index(share) + steps) % len(SHARES)]


def _list_changed_files(root: Path, commit: str) -> list[str] | None:
    """Compare the working tree with a commit. None if Git lacks it, as after a rebase or in a shallow clone."""
    commands = ("diff", "--name-only", "--no-renames", "-z", commit, "--"), ("ls-files", "-oz", "--exclude-standard")
    try:
        outputs = [subprocess.run(["git", *each], cwd=root, capture_output=True, check=True) for each in commands]
    except OSError, subprocess.CalledProcessError:
        return None
    return [name for output in outputs for name in output.stdout.decode(errors="replace").split("\0") if name]


def main() -> None:
    match sys.argv[1:]:
        case []:
            plan = make_plan(ROOT, date.today())
            print(f"due_share={plan.share}")
            print(f"changed={shlex.quote(','.join(plan.changed))}")
            print(f"long_stage={plan.long_stage}")
            print(f"short_stages=({' '.join(plan.short_stages)})")
        case ["passed", commit, share]:
            record_pass(ROOT, commit, int(share), date.today())
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
