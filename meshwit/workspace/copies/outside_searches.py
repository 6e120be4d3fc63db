"""Keeps other programs, such as `du` or a backup, from being taken for the run that works in a copy.

Access times show that a folder was listed or a file was read, but not by whom. So the folder that holds a copy cannot
be listed, and a search from above ends there. Administrators and programs on Windows can list it anyway. They also
list a hollow folder beside the copy, which no run has a reason to visit.
"""

import contextlib
from pathlib import Path

from meshwit.workspace.copies.decoys import make_hollow_folder, was_used


class SearchBarrier:
    """Protects the `private` folder of a copy. Raises OSError."""

    def __init__(self, private: Path) -> None:
        self._witness = private / "witness"
        make_hollow_folder(self._witness)
        with contextlib.suppress(OSError):  # some disks have no modes
            private.chmod(0o300)

    @property
    def was_passed(self) -> bool:
        """Whether a search has been here, so that the access times in the copy may be its own."""
        return was_used(self._witness)
