"""Starts a worker process for `meshwit each` before the command is imported, so that both load at the same time."""

import importlib
from collections.abc import Sequence
from typing import Final

from meshwit.lang.gc_pause import startup_imports
from meshwit.peer.control.runtime_file import member_folder
from meshwit.peer.exec import process_start

_WITHOUT_RUNS: Final = frozenset({"--help", "--dry-run", "--dryrun", "--plan", "--detach"})


def preload_each(arguments: Sequence[str]) -> None:
    """Guess from the unparsed arguments whether the runs will be this process's. A wrong guess only costs time."""
    with startup_imports():
        if arguments and _WITHOUT_RUNS.isdisjoint(arguments) and ("--here" in arguments or not member_folder()):
            process_start.start_early(1, module="meshwit.client.early_run_worker")
            importlib.import_module("meshwit.client.each.run_pool")
        importlib.import_module("meshwit.cli.commands.each")
