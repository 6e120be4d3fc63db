"""The exchange by which a device sends its meshwit to another of its owner's, as MessagePack maps. Core.

It is frozen, because it must work between any two protocols. No field or state may go or change its meaning, and a new
field needs a default. The same holds for `TRIAL_VARIABLE`, by which the old version tries the new one.

The sender repeats one offer until the answer is final. So neither side keeps a conversation, and the answer can come
from the new version after the restart.
"""

from enum import StrEnum
from typing import Annotated, Final

import msgspec

WHEEL_BYTES_MAX: Final = 256 * 1024 * 1024
CHUNK_BYTES: Final = 256 * 1024

type _Word = Annotated[str, msgspec.Meta(pattern=r"\A[0-9A-Za-z][0-9A-Za-z.+!]{0,63}\Z")]
"""These become parts of file names."""


class UpdateState(StrEnum):
    """What a device says about an offered build."""

    CURRENT = "current"
    """It runs that build. Final."""
    RECEIVING = "receiving"
    """It wants the wheel from `UpdateAnswer.received` on."""
    WAITING = "waiting"
    """It has the wheel, and is finishing its work or installing."""
    REFUSED = "refused"
    """It has changed nothing. Final."""
    FAILED = "failed"
    """It has tried to install the wheel. Final."""


class OfferedBuild(msgspec.Struct, frozen=True):
    """A wheel of meshwit.

    Attributes:
        attempt: random, and new for each `meshwit update`, so that a failure counts only for the run that caused it.
        digest: see `OwnWheel`. Only a device with that very build computes the same.
        size: bytes of the wheel.
    """

    attempt: _Word
    version: _Word
    protocol: int
    digest: _Word
    size: Annotated[int, msgspec.Meta(gt=0, le=WHEEL_BYTES_MAX)]


class UpdateOffer(msgspec.Struct, frozen=True, tag="offer", tag_field="type"):
    """Asks a device to run a build. `data` is the part of its wheel that begins at `offset`, and may be empty."""

    number: int
    build: OfferedBuild
    offset: int = 0
    data: bytes = b""


class UpdateAnswer(msgspec.Struct, frozen=True, tag="answer", tag_field="type"):
    """Answers the offer with that number. `reason` completes a sentence that begins with the device's name."""

    state: UpdateState
    reason: str = ""
    received: Annotated[int, msgspec.Meta(ge=0)] = 0
    number: int = 0
