"""Parses the text of an event stream as it arrives in pieces (WHATWG HTML, Server-sent events)."""

from collections.abc import Iterator
from typing import Final

import msgspec

from meshwit.lazy import lazy_object
from meshwit.peer.control.views import MeshEvent

WAITING_BYTES_MAX: Final = 1024 * 1024
"""Limit for an unfinished event."""


MESH_EVENTS: Final = lazy_object(lambda: msgspec.json.Decoder(MeshEvent))


class EventReader[E]:
    """Yields the events that a decoder reads, and None for each comment. Unknown events are skipped."""

    def __init__(self, decoder: msgspec.json.Decoder[E]) -> None:
        self._decoder = decoder
        self._waiting = b""

    def receive(self, text: bytes) -> Iterator[E | None]:
        """The events that are complete by now. Raises ValueError if an event is too long."""
        *blocks, self._waiting = (self._waiting + text).split(b"\n\n")
        if len(self._waiting) > WAITING_BYTES_MAX:
            raise ValueError(f"an event of the stream has more than {WAITING_BYTES_MAX} bytes")
        for block in blocks:
            lines = block.split(b"\n")
            data = b"\n".join(line[5:].removeprefix(b" ") for line in lines if line.startswith(b"data:"))
            if not data:
                yield None
                continue
            try:
                yield self._decoder.decode(data)
            except msgspec.DecodeError, UnicodeDecodeError:
                continue
