"""Applies one generated attempt to a folder, in a child process that can be killed at any system call."""

import os
import random
import shutil
import signal
import sys
from pathlib import Path

from meshwit.files.blob_store import BlobStore
from meshwit.workspace.commits.destination import AppliedAttempt, CompletionRecord, Destination
from meshwit.workspace.commits.validation import Attempt
from meshwit.workspace.entries import ABSENT_ENTRY, EntryKind, PathEntry, describe_status

_CHANGING_CALLS = frozenset(
    {"open", "write", "flush", "close", "__exit__", "replace", "rename", "link", "unlink", "mkdir", "rmdir", "truncate"}
)


def read_tree(folder: Path) -> dict[str, bytes | None]:
    return {
        path.relative_to(folder).as_posix(): None if path.is_dir() else path.read_bytes()
        for path in folder.rglob("*")
        if ".meshwit-undo" not in path.parts
    }


class Change:
    """A folder and an attempt. `after` is the result, worked out on a plain dictionary."""

    def __init__(self, seed: int, folder: Path) -> None:
        chance = random.Random(seed)
        shutil.rmtree(folder, ignore_errors=True)
        (folder / "old").mkdir(parents=True)
        for name in ("replaced", "deleted", "moved", "left", "right", "log", "Photo.JPG", "old/inner", "joblog"):
            (folder / name).write_bytes(chance.randbytes(chance.choice([4, 4, 9000])))
            os.utime(folder / name, (1_700_000_000, 1_700_000_000))  # so that sizes and times do not identify files
        self.folder, self.before = folder, read_tree(folder)
        self.after, self.changes = dict(self.before), {}
        steps = [
            lambda: self._write("replaced", chance.randbytes(chance.choice([4, 30_000]))),
            lambda: self._write("new/deep/file", chance.randbytes(20_000)),
            lambda: self._remove("deleted"),
            lambda: self._move({"new/moved": "moved"}),
            lambda: self._move({"left": "right", "right": "left"}),
            lambda: self._move({"photo.jpg": "Photo.JPG"}),
            lambda: (self._move({"Old/inner": "old/inner"}), self._remove("old")),
            lambda: self._append("log", chance.randbytes(chance.choice([10, 20_000]))),
        ]
        for step in chance.sample(steps, chance.randint(2, len(steps))):
            step()
        self.after["joblog"] += b"done\n"
        seen = {os.fsencode(path): describe_status((folder / path).lstat()) for path in self.before}
        self._attempt = Attempt(self.changes, seen)

    def _write(self, path, data):
        self._add(path, data, PathEntry(EntryKind.FILE, data, 0o644))

    def _append(self, path, data):
        self._add(path, self.before[path] + data, PathEntry(EntryKind.APPENDED, data, 0o644))

    def _move(self, sources):
        for source in sources.values():
            self._remove(source)
        for path, source in sources.items():
            status = (self.folder / source).stat()
            moved = PathEntry(
                EntryKind.FILE, None, status.st_mode & 0o777, 0, status.st_mtime_ns, source=source.encode()
            )
            self._add(path, self.before[source], moved)

    def _remove(self, path):
        del self.after[path]
        self.changes[path.encode()] = ABSENT_ENTRY

    def _add(self, path, data, entry):
        self.after[path], self.changes[path.encode()] = data, entry
        for parent in Path(path).parents[:-1]:
            self.after[parent.as_posix()] = None
            self.changes[os.fsencode(parent)] = PathEntry(EntryKind.FOLDER)

    def apply(self, job="job"):
        def record():
            with (self.folder / "joblog").open("ab") as file:
                file.write(b"done\n")

        destination = Destination(self.folder, BlobStore(self.folder.parent / "blobs"), job)
        outcome = destination.apply(self._attempt, "1", CompletionRecord([self.folder / "joblog"], record))
        assert isinstance(outcome, AppliedAttempt), outcome


def kill_during(action, moment: int) -> int | None:
    """Run an action in a child, which gets SIGKILL after this many calls that can change files.

    Returns None if it was killed, and otherwise the number of such calls, up to 254.
    """
    if pid := os.fork():
        code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        assert code != 255, "the action raised an exception"
        return None if code == -signal.SIGKILL else code
    calls = 0

    def count(frame, event, function):
        nonlocal calls
        if event == "c_return" and function.__name__ in _CHANGING_CALLS and "importlib" not in frame.f_code.co_filename:
            calls += 1
            if calls == moment:
                os.kill(os.getpid(), signal.SIGKILL)

    try:
        sys.setprofile(count)
        action()
        sys.setprofile(None)
        os._exit(min(calls, 254))
    finally:
        os._exit(255)
