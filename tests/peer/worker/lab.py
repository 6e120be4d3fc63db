"""Controller for tests of engines: its activities tell where and when they ran. Worker processes import it."""

import os
import time
from pathlib import Path

import numpy as np

from meshwit.plugins import Blob, Context, Controller, Double, Int, Object, String, activity
from meshwit.plugins.matrices.controller import Vector


class Lab(Controller):
    """Tells where and when its activities ran."""

    @activity
    def Where(self, x: Int, seconds: Double) -> String:
        """Parent process of the worker process, which tells apart the peers of one process."""
        time.sleep(seconds)
        return f"{x} {os.getpid()}"

    @activity
    def Note(self, x: Int, path: String, seconds: Double) -> Int:
        """Appends its argument to a file, then works."""
        with open(path, "ab") as file:
            file.write(f"{x} {os.getpid()}\n".encode())
        time.sleep(seconds)
        return x * x

    @activity
    def Fussy(self, x: Int, path: String, missing: String) -> Int:
        """Does what `Note` does; 11 fails where a file is missing."""
        if x == 11 and not Path(missing).exists():
            raise ValueError("something is missing")
        return self.Note(x, path, 0.0)

    @activity(once=True)
    def NoteOnce(self, x: Int, path: String) -> Int:
        """Does what `Note` does, and must not run twice."""
        return self.Note(x, path, 0.0)

    @activity
    def NoteAndWait(self, x: Int, folder: String, gate: String) -> Int:
        """Creates a file named by its argument and process, and waits for another file."""
        (Path(folder) / f"{x} {os.getpid()}").touch()
        while not os.path.exists(gate):
            time.sleep(0.005)
        return x

    @activity
    def Pass(self, x: Int, path: String, gate: String) -> Int:
        """Does what `Note` does, and waits for its turn. The number in `gate` says how many runs may end."""
        self.Note(x, path, 0.0)
        lines = Path(path).read_text().splitlines()
        turn = len(lines) - lines[::-1].index(f"{x} {os.getpid()}")
        while int(Path(gate).read_text() or 0) < turn:
            time.sleep(0.005)
        return x * x

    @activity
    def Twice(self, v: Vector) -> Vector:
        """Doubles every element."""
        return np.asarray(v) * 2

    @activity
    def Element(self, v: Vector, x: Int, folder: String, gate: String) -> Double:
        """Waits like `NoteAndWait`, and returns an element of a vector."""
        self.NoteAndWait(x, folder, gate)
        return float(np.asarray(v)[x])

    @activity
    def Text(self, x: Int, size: Int) -> String:
        """A text of so many letters."""
        return str(x % 10) * size

    @activity
    def Make(self, context: Context, x: Int) -> Blob:
        """A blob, stored by the peer that made it."""
        return context.blobs.put(f"blob {x} ".encode() * 20_000)

    @activity
    def Length(self, blob: Blob) -> Int:
        """Counts the bytes of a blob, by reading all of them."""
        return len(blob.read())

    @activity(local=True)
    def Own(self, path: String) -> String:
        """Runs on the leader's device only."""
        Path(path).touch()
        return path

    @activity(local=True)
    def Roots(self, context: Context, x: Int) -> String:
        """Folders that it may use, on the leader's device."""
        return ",".join(str(root) for root in context.roots)

    @activity
    def Granted(self, context: Context, x: Int) -> String:
        """Folders that it may use, on any device."""
        return ",".join(str(root) for root in context.roots)

    @activity
    def Anything(self, x: Object) -> Object:
        """Returns its argument."""
        return x
