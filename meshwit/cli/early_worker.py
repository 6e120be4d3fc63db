"""Starts a worker process for `meshwit each` before the command is imported, so that both load at the same time."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from meshwit.peer.control import runtime_file
from meshwit.peer.exec import process_start

_WITHOUT_RUNS: Final = frozenset({"--help", "--dry-run", "--dryrun", "--plan", "--detach"})


def start_if_alone(arguments: Sequence[str]) -> None:
    """Guess from the unparsed arguments whether the runs will be this process's. A wrong guess only costs time."""
    if (
        arguments
        and _WITHOUT_RUNS.isdisjoint(arguments)
        and ("--here" in arguments or not runtime_file.member_folder())
    ):
        process_start.start_early(1, module="meshwit.client.early_run_worker")
