"""Counters of bytes and messages."""

from dataclasses import dataclass, replace


@dataclass(slots=True)
class Traffic:
    """Bytes and messages both ways, as passed to and from the transport; TLS and IP add to them."""

    bytes_in: int = 0
    bytes_out: int = 0
    messages_in: int = 0
    messages_out: int = 0

    def received(self, size: int) -> None:
        """Counts a received message."""
        self.bytes_in += size
        self.messages_in += 1

    def sent(self, size: int) -> None:
        """Counts a sent message."""
        self.bytes_out += size
        self.messages_out += 1

    def add(self, other: Traffic) -> None:
        """Adds the counts of another."""
        self.bytes_in += other.bytes_in
        self.bytes_out += other.bytes_out
        self.messages_in += other.messages_in
        self.messages_out += other.messages_out

    def copy(self) -> Traffic:
        """A copy of the current counts."""
        return replace(self)
