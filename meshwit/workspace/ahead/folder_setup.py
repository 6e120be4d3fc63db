"""What a leader is given to work on a folder that was sent ahead."""

from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple


class FolderSetup(NamedTuple):
    """The folder, change log and variables with which one leader runs a job.

    Attributes:
        folder: the submitter's, or a stand-in.
        log: the file of its `ChangeLog`.
        variables: the caller's; `shared_variables` are those for copies on the owner's other devices.
        reopened_in: the epoch in which a user last resumed the job after its end; 0 for never.
        redone: by item, the epoch in which a user last asked for it again.
        trace: the file in which the first runs list the paths that they use; None if no standby could use them.
    """

    folder: Path
    log: Path
    title: str
    epoch: int
    variables: Mapping[str, str]
    shared_variables: Mapping[str, str]
    umask: int | None = None
    reopened_in: int = 0
    redone: Mapping[int, int] = {}
    trace: Path | None = None
