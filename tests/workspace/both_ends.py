"""A caller and a worker in one process, whose runs are real programs. It works on every system, without a shell."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

from meshwit.files.blob_store import BlobStore
from meshwit.programs.execution import execute
from meshwit.programs.messages import HOME_VARIABLE
from meshwit.programs.run_host import RunHost
from meshwit.programs.run_preparation import CallerFolder, CommandOptions
from meshwit.programs.settlement import SettledRun, Settlement
from meshwit.workspace.commits.rerun_placement import RunPlace
from meshwit.workspace.folder_listing import Audience

PYTHON = Path(sys.executable)


class BothEnds:
    """Runs a script on the worker, and at home if its course says so.

    Attributes:
        places: where each attempt has run, in order.
        words: the arguments of the script.
    """

    def __init__(self, base: Path) -> None:
        self.base, self.folder, self.scratch = base, base / "p" / "work", base / "s"
        self.folder.mkdir(parents=True)
        self.scratch.mkdir()
        self.places: list[str] = []
        self.words = ""
        self.settlement: Settlement | None = None

    def write(self, files: dict[str, bytes]) -> None:
        for name, content in files.items():
            (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / name).write_bytes(content)

    def run_plainly(self, script: str) -> bytes:
        """The output without meshwit, in a duplicate of the folder."""
        shutil.copytree(self.folder.parent, self.base / "plain")
        (folder := self.base / "plain" / self.folder.name).joinpath("s.py").write_text(script)
        return subprocess.check_output([PYTHON, "-B", "s.py"], cwd=folder, stdin=subprocess.DEVNULL)

    def run(self, script: str, *, is_home: bool = False, allows_repeats: bool = True) -> SettledRun:
        """Raises OSError if the worker refuses the run."""
        (self.folder / "s.py").write_text(script)
        store = BlobStore(self.base / "blobs")
        caller = CallerFolder(self.folder, store, os.environ, Audience.OWNER)
        self.settlement = Settlement(caller, "job", allows_repeats=allows_repeats)
        variables = {**os.environ, HOME_VARIABLE: f"{caller.secret}:{os.fsencode(self.folder).hex()}"}
        outcome, command = self.settlement.policy.start, f"{PYTHON.name} -B s.py {self.words}"
        while not isinstance(outcome, SettledRun):
            at_home = is_home or outcome.place is not RunPlace.ANYWHERE
            host = RunHost("home" if at_home else "worker", store, self.scratch, at_home, variables if at_home else {})
            options = CommandOptions(allows_repeats=allows_repeats)
            run = caller.prepare(command, (), options, course=outcome, audience=Audience.HOME if at_home else None)
            reply, packed = execute(run.packed, host, log=False)
            print(host.name, reply.error, reply.stderr, reply.missed, reply.findings)  # shown if a test fails
            if reply.started:
                self.places.append("in place" if run.in_place or reply.why_in_place else host.name)
            outcome = self.settlement.settle(run, packed, "1")
        return outcome
