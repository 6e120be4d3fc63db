"""Defines the unit in which views fetch and cache the contents of files."""

from typing import Final

BLOCK_BYTES: Final = 128 * 1024
"""The kernel reads ahead by as much. Larger blocks would send more of the libraries that a program hardly uses.

Queries and cached files name blocks by their numbers, so a change needs a new protocol and a new cache.
"""
PIECE_BLOCKS: Final = 8
"""A large file is fetched and cached in pieces of this many blocks, which begin at multiples of that number."""


def count_blocks(size: int) -> int:
    """Return the number of blocks that hold this many bytes."""
    return -(-size // BLOCK_BYTES)
