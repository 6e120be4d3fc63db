"""Run one join exchange: relay messages between a `trust.joining` state machine and its stream."""

import time
from collections.abc import Callable
from typing import Protocol

from meshwit.peer.transport.join_stream import JoinStream
from meshwit.peer.transport.link_errors import LinkError
from meshwit.peer.trust.join_effects import Effect, SendMessage


class JoinMachine(Protocol):
    """A `Joiner` or an `Admitter`."""

    def receive(self, raw: bytes, now: float) -> list[Effect]:
        """Handles one message of the other side."""

    def tick(self, now: float) -> list[Effect]:
        """Handles a deadline that has passed."""

    def next_deadline(self) -> float | None:
        """The next deadline; None if the joining is over."""


class JoinConversation:
    """Runs one state machine.

    Args:
        perform: performs every effect but `SendMessage`.
    """

    def __init__(self, machine: JoinMachine, stream: JoinStream, perform: Callable[[Effect], None]) -> None:
        self._machine = machine
        self._stream = stream
        self._perform = perform

    @property
    def ended(self) -> bool:
        """True if either side has closed the stream."""
        return self._stream.ended

    def perform(self, effects: list[Effect]) -> None:
        """Perform effects, including those from user input, and close the stream when the join finishes."""
        for effect in effects:
            if isinstance(effect, SendMessage):
                self._stream.send(effect.raw)
            else:
                self._perform(effect)
        if self._machine.next_deadline() is None:
            self._stream.close()

    async def run(self, first: list[Effect]) -> None:
        """Runs until the joining is over, then closes the stream. Raises LinkError if the other side disconnects
        before."""
        try:
            self.perform(first)
            while (deadline := self._machine.next_deadline()) is not None:
                try:
                    raw = await self._stream.receive(max(0.0, deadline - time.time()))
                except LinkError as error:
                    if error.kind != "timeout":
                        raise
                    self.perform(self._machine.tick(time.time()))
                else:
                    self.perform(self._machine.receive(raw, time.time()))
        finally:
            self._stream.close()

    def close(self) -> None:
        """Closes the stream, which makes `run` raise."""
        self._stream.close()
