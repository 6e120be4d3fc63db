"""Chooses the results of a lender that are recomputed. Pure."""

from hashlib import blake2b
from typing import Final

CHANCE_MIN: Final = 0.05
"""Finds at least one of 100 false results in 99.4 % of jobs, however good the lender's record."""


def sampling_chance(record: int) -> float:
    """The chance that the next result is recomputed, after `record` earlier ones from the same party."""
    return min(1.0, CHANCE_MIN + 2 / (1 + record))


def draw(secret: bytes, step: int, item: int) -> float:
    """A number from 0 to 1 that nobody can predict without the secret."""
    return int.from_bytes(blake2b(f"{step} {item}".encode(), key=secret, digest_size=6).digest()) / 2**48
