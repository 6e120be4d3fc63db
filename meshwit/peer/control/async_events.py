"""Reads the event stream of a peer in an event loop."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Final

from meshwit.peer.control.api import MeshEvent
from meshwit.peer.control.client import NoAnswerError
from meshwit.peer.control.event_reader import MESH_EVENTS, EventReader
from meshwit.peer.control.runtime_file import RuntimeFile

SILENCE_S: Final = 60.0
"""Limit for silence; the peer sends heartbeats more often."""


async def events(runtime: RuntimeFile) -> AsyncIterator[MeshEvent | None]:
    """Events as they come, with None for each heartbeat; ends when the peer stops. Raises NoAnswerError."""
    try:
        reader, writer = await asyncio.open_connection("127.0.0.1", runtime.port)
    except OSError as error:
        raise NoAnswerError("the peer no longer responds", str(error)) from None
    parsed = EventReader(MESH_EVENTS)
    try:
        writer.write(
            f"GET /v1/events HTTP/1.0\r\nHost: 127.0.0.1:{runtime.port}\r\n"  # HTTP/1.0 responses are not chunked
            f"Authorization: Bearer {runtime.token}\r\n\r\n".encode()
        )
        async with asyncio.timeout(SILENCE_S):
            head = await reader.readuntil(b"\r\n\r\n")
        if head.split(b" ", 2)[1:2] != [b"200"]:
            raise NoAnswerError("the peer refuses its events", head.split(b"\r\n")[0].decode(errors="replace"))
        while True:
            async with asyncio.timeout(SILENCE_S):
                text = await reader.read(65536)
            if not text:
                return
            for event in parsed.receive(text):
                yield event
    except (OSError, TimeoutError, asyncio.IncompleteReadError, asyncio.LimitOverrunError, ValueError) as error:
        raise NoAnswerError("the event stream was interrupted", str(error)) from None
    finally:
        writer.transport.abort()
