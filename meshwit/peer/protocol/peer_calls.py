"""Named requests between peers; see `jobs.remote.peer_calls`. The body is one buffer."""

from typing import Final

import msgspec

PROTECTS_JOBS: Final = "jobs.protects"
"""The capability of peers that take the folder of a running job, and the programs of a scheduled one."""
TAKES_PACKAGES: Final = "jobs.packages"
"""The capability of peers that take the whole packages of a scheduled job."""
ANSWERS_CALLS: Final = "jobs.calls"
"""The capability of a peer that knows these messages."""


class PeerCall(msgspec.Struct, frozen=True, array_like=True, tag=96):
    """A request for the handler with this name."""

    name: str
    serial: int


class PeerCallResult(msgspec.Struct, frozen=True, array_like=True, tag=97):
    """The answer, or why there is none."""

    serial: int
    error: str = ""
    hint: str = ""
