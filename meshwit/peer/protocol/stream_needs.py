"""A stream caller's requirements for peers and tasks, in addition to the activity's."""

from __future__ import annotations

import msgspec


class StreamNeeds(msgspec.Struct, frozen=True):
    """Requirements of a stream.

    Attributes:
        requires: a requirement for the peers.
        retries: number of retries for a failed task.
        cores: cores per task; 0 for one, or the activity's setting.
        memory_bytes: memory per task; 0 if unspecified.
    """

    requires: str = ""
    retries: int = 0
    cores: int = 0
    memory_bytes: int = 0
