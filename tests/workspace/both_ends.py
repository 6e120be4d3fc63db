"""A caller and a worker in one process, whose runs are real programs. It works on every system, without a shell."""

import contextlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from meshwit.files.blob_store import BlobStore
from meshwit.programs.execution import execute
from meshwit.programs.in_place.supervisor import RunSupervisor
from meshwit.programs.messages import HOME_VARIABLE
from meshwit.programs.run_host import RunHost
from meshwit.programs.run_preparation import CallerFolder, CommandOptions, PreparedRun
from meshwit.programs.settlement import SettledRun, Settlement
from meshwit.workspace.commits.rerun_placement import RunPlace
from meshwit.workspace.folder_listing import Audience

PYTHON = Path(sys.executable)


class BothEnds:
    """Runs a script on the worker, and at home if its course says so.

    Attributes:
        places: where each attempt has run, in order.
        words: the arguments of the script.
        hidden: folders that the worker does not have.
        requests: one for each attempt.
        is_supervised: runs in place are recorded, as in `each`.
    """

    def __init__(self, base: Path) -> None:
        self.base, self.folder, self.scratch = base, base / "p" / "work", base / "s"
        self.folder.mkdir(parents=True)
        self.scratch.mkdir()
        self.places: list[str] = []
        self.words, self.audience = "", Audience.OWNER
        self.hidden: list[Path] = []
        self.requests: list[PreparedRun] = []
        self.settlement: Settlement | None = None
        self.is_supervised = False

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
        return self.run_command(f"{PYTHON.name} -B s.py {self.words}", is_home=is_home, allows_repeats=allows_repeats)

    def run_command(self, command: str, *, is_home: bool = False, allows_repeats: bool = True) -> SettledRun:
        """The same for a shell command."""
        store = BlobStore(self.base / "blobs")
        caller = CallerFolder(self.folder, store, os.environ, self.audience)
        self.settlement = Settlement(caller, "job", allows_repeats=allows_repeats)
        with contextlib.closing(RunSupervisor(caller)) as supervisor:
            if self.is_supervised:
                supervisor.listen()
            return self._settle(command, caller, supervisor, is_home=is_home, allows_repeats=allows_repeats)

    def _settle(
        self, command: str, caller: CallerFolder, supervisor: RunSupervisor, *, is_home: bool, allows_repeats: bool
    ) -> SettledRun:
        assert self.settlement is not None
        store = caller.store
        variables = {**os.environ, HOME_VARIABLE: f"{caller.secret}:{os.fsencode(self.folder).hex()}"}
        outcome = self.settlement.policy.start
        while not isinstance(outcome, SettledRun):
            at_home = is_home or outcome.place is not RunPlace.ANYWHERE
            options = CommandOptions(allows_repeats=allows_repeats)
            run = caller.prepare(command, (), options, course=outcome, audience=Audience.HOME if at_home else None)
            at_home |= run.is_pinned
            supervisor.expect(run)
            host = RunHost("home" if at_home else "worker", store, self.scratch, at_home, variables if at_home else {})
            with contextlib.nullcontext() if at_home else self._hide():
                reply, packed = execute(run.packed, host, log=False)
            self.requests.append(run)
            why = run.why_in_place or reply.why_in_place
            print(host.name, why, reply.error, reply.stderr, reply.missed, reply.findings)  # shown if a test fails
            if reply.started:
                self.places.append("in place" if run.in_place or reply.why_in_place else host.name)
            outcome = self.settlement.settle(run, packed, "1")
        return outcome

    @contextlib.contextmanager
    def _hide(self) -> Iterator[None]:
        moved = [folder.rename(folder.with_name(folder.name + "-hidden")) for folder in self.hidden]
        try:
            yield
        finally:
            for away, folder in zip(moved, self.hidden, strict=True):
                away.rename(folder)
