"""Errors in local keys and memberships that the owner can fix."""


class TrustError(Exception):
    """A key, a membership or one of their files is unusable.

    Attributes:
        message: the error, with its values.
        hint: the fix in one sentence; may be empty.
    """

    def __init__(self, message: str, hint: str = "") -> None:
        super().__init__(f"{message}: {hint}" if hint else message)
        self.message = message
        self.hint = hint


class ExposedFileError(TrustError):
    """Other users of this device can read a private file."""


class ProfileHeldError(TrustError):
    """A peer holds the profile; it may be starting or stopping."""
