"""Durability settings requested by a job's submitter."""

import msgspec

from meshwit.model.delivery import DeliveryTerms


class Safety(msgspec.Struct, frozen=True):
    """Replication settings of a job.

    Attributes:
        keep_s: seconds to keep its results after it finishes.
        standbys: number of peers standing by to resume it.
    """

    keep_s: float = 86_400.0
    standbys: int = 2
    delivery: DeliveryTerms | None = None
