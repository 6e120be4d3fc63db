"""Lets `meshwit resume` continue an `each` that ran in its own process, with the same variables and inputs.

A folder in the peer's profile holds the command, and a list that gets each run together with its changes. It is
deleted when all runs have succeeded.
"""

import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from meshwit.client.each.run_recorder import RecordFiles
from meshwit.client.each.runner import EndedRun, RunInput
from meshwit.client.errors import CommandError
from meshwit.files.atomic_write import write_private
from meshwit.files.kept_folders import LOCK_FILE, SAVED_COMMANDS
from meshwit.system import SYSTEM
from meshwit.system.disks.descriptors import open_descriptor
from meshwit.system.disks.file_sync import sync_paths
from meshwit.workspace.paths import remove_tree

_VARIABLE: Final = "MESHWIT_EACH_RESUMED"


class SavedCommand(msgspec.Struct, frozen=True):
    """A command line that is stored so that its job can be resumed.

    `arguments` follow `meshwit`; `text` is the command of the runs. `runs` have their numbers and values.
    """

    arguments: list[bytes]
    folder: bytes
    variables: dict[bytes, bytes]
    umask: int
    text: bytes
    records: RecordFiles
    runs: list[tuple[int, list[bytes]]]
    total: int = 0
    """The value of `{##}`, which also counts the runs that `--resume` has skipped."""


class CommandFolder:
    """The folder of one job. Methods raise OSError and ValueError.

    Attributes:
        ended_file: has a line for each run that has ended: its number, and whether it succeeded.
    """

    def __init__(self, path: Path) -> None:
        self.path, self.job, self.ended_file = path, path.name, path / "ended"

    @classmethod
    def create(cls, profile: Path, job: str) -> CommandFolder:
        """A new one."""
        (made := cls(profile / SAVED_COMMANDS.name / job)).path.mkdir(0o700, parents=True)
        made.ended_file.touch()
        return made

    @classmethod
    def find_resumed(cls) -> CommandFolder | None:
        """The job that this process is to continue, if any. Call it once, before any run starts."""
        return cls(Path(name)) if (name := os.environ.pop(_VARIABLE, "")) else None

    def claim(self) -> None:
        """Keep other processes from continuing the job while this one lives."""
        self._lock = open_descriptor(self.path / LOCK_FILE, os.O_RDWR | os.O_CREAT)
        if not SYSTEM.try_lock(self._lock):
            raise ValueError(f"another process is working on the job {self.job}")

    def release(self) -> None:
        """Undo `claim`."""
        os.close(self._lock)

    def save(self, text: str, records: RecordFiles, runs: Sequence[RunInput], *, total: int) -> None:
        """Store the command of this process."""
        saved = SavedCommand(
            arguments=list(map(os.fsencode, sys.argv[1:])),
            folder=os.getcwdb(),
            variables={os.fsencode(name): os.fsencode(value) for name, value in os.environ.items()},
            umask=SYSTEM.umask(),
            text=os.fsencode(text),
            records=records,
            runs=[(run.number, list(map(os.fsencode, run.values))) for run in runs],
            total=total,
        )
        write_private(self.path / "command", msgspec.msgpack.encode(saved), durable=True)
        sync_paths([self.path])

    def load(self) -> SavedCommand:
        """What `save` has stored."""
        return msgspec.msgpack.decode((self.path / "command").read_bytes(), type=SavedCommand)

    def add(self, run: EndedRun) -> None:
        """Note a run that has ended."""
        with self.ended_file.open("ab") as file:
            file.write(b"\n%d %d" % (run.inputs.number, not run.reply.failure))

    def list_remaining(self) -> list[RunInput]:
        """The runs that have not succeeded."""
        ended = dict(line.partition(b" ")[::2] for line in self.ended_file.read_bytes().splitlines())
        left = ((number, values) for number, values in self.load().runs if ended.get(b"%d" % number) != b"1")
        return [RunInput(number, list(map(os.fsdecode, values))) for number, values in left]

    def remove(self) -> None:
        """Forget the job."""
        remove_tree(self.path)


def resume_command(profile: Path, job: str, *, as_json: bool) -> int:
    """Run what is left of a job, and return the exit code. Raises CommandError."""
    folder = CommandFolder(profile / SAVED_COMMANDS.name / job)
    if not folder.path.exists():
        raise CommandError(f"the job {job} has no runs left, read --pipe, or ended over {SAVED_COMMANDS.days} days ago")
    try:
        saved = folder.load()
    except OSError, ValueError:
        hint = "start such jobs with --joblog FILE, and repeat them with --resume"
        raise CommandError("the job's input was not saved, since it had not ended", hint) from None
    variables = {os.fsdecode(name): os.fsdecode(value) for name, value in saved.variables.items()}
    command, *arguments = map(os.fsdecode, saved.arguments)
    try:
        os.umask(saved.umask)
        process = subprocess.Popen(
            [sys.executable, "-P", "-m", "meshwit", command, *["--json"] * as_json, *arguments],
            cwd=os.fsdecode(saved.folder),
            env=variables | {_VARIABLE: str(folder.path)},
        )
    except OSError as reason:
        raise CommandError(f"the job's folder cannot be used: {reason}") from None
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the terminal sends it to both
    signal.signal(signal.SIGTERM, lambda *_: process.terminate())
    return process.wait()
