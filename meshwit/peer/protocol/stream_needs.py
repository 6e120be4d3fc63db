"""A stream caller's requirements for peers and tasks, in addition to the activity's."""

from __future__ import annotations

import msgspec

from meshwit.bench.resources import (
    NO_RESOURCES,
    Resources,
)


class StreamNeeds(msgspec.Struct, frozen=True):
    """Requirements of a stream.

    Attributes:
        requires: a requirement for the peers.
        retries: number of retries for a failed task.
        resources: of each task; unspecified ones are the activity's.
    """

    requires: str = ""
    retries: int = 0
    resources: Resources = NO_RESOURCES
