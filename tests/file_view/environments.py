"""Virtual environments of a caller that tests may change, and what the debug log says about a device's requests."""

import re
import site
import subprocess
import sys

from meshwit.files.debug_log import DEBUG_LOG
from tests.file_view.system_stand_ins import write_files

PACKAGES = f"env/lib/python3.{sys.version_info.minor}/site-packages"
ACTIVATE = "export VIRTUAL_ENV=$PWD/env PATH=$PWD/env/bin:$PATH"


def make_environment(desk, shell, packages):
    """Give a shell's folder an environment with these files, which also has the packages of the tests."""
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", shell.folder / "env"], check=True)
    write_files(shell.folder / PACKAGES, {"tests.pth": "\n".join(site.getsitepackages()), **packages})
    desk.give(shell.folder)


class DebugLog:
    """The log of a device that was started with `MESHWIT_DEBUG`."""

    def __init__(self, device):
        self._file = device.home / DEBUG_LOG

    def clear(self):
        self._file.unlink(missing_ok=True)

    def find(self, pattern):
        """Return the messages that begin with a pattern."""
        return re.findall(rf"(?m)^\S+ \S+ \d+ \w+: ((?:{pattern}).*)", self._file.read_text(errors="replace"))

    def list_requests(self):
        """Return the requests that the kernel has made to any FUSE server."""
        return self.find(r"(?:software: )?\w+\(")
