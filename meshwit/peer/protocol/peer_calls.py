"""Named requests between peers; see `jobs.remote.peer_calls`. The body is one buffer."""

import msgspec


class PeerCall(msgspec.Struct, frozen=True, array_like=True, tag=96):
    """A request for the handler with this name."""

    name: str
    serial: int


class PeerCallResult(msgspec.Struct, frozen=True, array_like=True, tag=97):
    """The answer, or why there is none."""

    serial: int
    error: str = ""
    hint: str = ""
