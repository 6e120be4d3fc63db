"""A controller whose activities take a given time, for scripts that must be long without running programs."""

import contextlib

from tests.programs.hosts import permanent_folder

CONTROLLER = '''
import os, time
from meshwit.plugins import Controller, activity

class Slow(Controller):
    """Activities that take their time."""

    @activity
    def Wait(self, text: str, seconds: float) -> str:
        """Return the text after sleeping."""
        time.sleep(seconds)
        return text

    @activity
    def Pass(self, gate: str) -> str:
        """Return a path once it exists."""
        while not os.path.exists(gate):
            time.sleep(0.05)
        return gate

    @activity
    def Compute(self, text: str, seconds: float) -> str:
        """Return the text after using this much processor time."""
        end = time.thread_time() + seconds
        while time.thread_time() < end:
            pass
        return text
'''


@contextlib.contextmanager
def install_slow_controller():
    """Yield the variables with which a device finds it."""
    with permanent_folder() as folder:
        (folder / "slow_work.py").write_text(CONTROLLER)
        (about := folder / "slow_work-1.0.dist-info").mkdir()
        (about / "METADATA").write_text("Metadata-Version: 2.1\nName: slow-work\nVersion: 1.0\n")
        (about / "entry_points.txt").write_text("[meshwit.controllers]\nslow = slow_work:Slow\n")
        yield {"PYTHONPATH": str(folder)}
