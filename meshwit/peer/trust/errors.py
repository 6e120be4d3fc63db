"""The error for faults of keys and memberships on this device, which their owner can correct."""

from __future__ import annotations


class TrustError(Exception):
    """A key, a membership or one of their files cannot be used.

    Attributes:
        message: the fault, with its values.
        hint: the remedy in one sentence; may be empty.
    """

    def __init__(self, message: str, hint: str = "") -> None:
        super().__init__(f"{message}: {hint}" if hint else message)
        self.message = message
        self.hint = hint


class ProfileHeldError(TrustError):
    """A peer holds the profile; it may be starting or stopping."""
