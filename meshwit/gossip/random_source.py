"""The random number interface injected into the core; simulations pass a seeded source."""

from collections.abc import MutableSequence, Sequence
from typing import Any, Protocol


class RandomSource(Protocol):
    """The methods of `random.Random` that the core uses."""

    def random(self) -> float:
        """A number in [0, 1)."""

    def randrange(self, stop: int, /) -> int:
        """An integer in [0, `stop`)."""

    def choice[T](self, seq: Sequence[T], /) -> T:
        """One element."""

    def sample[T](self, population: Sequence[T], k: int) -> list[T]:
        """`k` different elements."""

    def shuffle(self, x: MutableSequence[Any]) -> None:
        """Shuffles in place."""

    def getrandbits(self, k: int, /) -> int:
        """An integer with `k` random bits."""
