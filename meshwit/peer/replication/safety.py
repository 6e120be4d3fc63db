"""How safely a job is kept, as its submitter asks."""

from __future__ import annotations

import msgspec


class Safety(msgspec.Struct, frozen=True):
    """Settings for the replication of a job.

    Attributes:
        keep_s: seconds for which its results are kept after its end.
        standbys: number of peers that stand by to lead it on.
    """

    keep_s: float = 86_400.0
    standbys: int = 2
