"""What a Python job stores of its caller."""

from __future__ import annotations

import msgspec

from meshwit.environments.descriptions import CallerPython, PackagePin
from meshwit.pycall.caller_context import CallerContext


class ReusedResults(msgspec.Struct, frozen=True):
    """Results of an earlier map: their step, their items in the new one, and the encoded list of their values."""

    path: tuple[int, ...]
    numbers: list[int]
    header: bytes
    buffers: list[bytes]


class StoredCaller(msgspec.Struct, frozen=True):
    """The part of a map's `DeliveryTerms.details` that its leaders read.

    Attributes:
        program: without its variables and keys.
        packages: the hash of its `sent_packages`.
        reused: the hash of its `ReusedResults`; may be empty.
    """

    program: CallerContext
    packages: str
    reused: str


class PackageSurvey(msgspec.Struct, frozen=True):
    """Asks which packages of a caller with this Python version its owner's other devices lack.

    Attributes:
        view_arch: if set, the caller stays to serve views, so a device with views and this processor lacks none.
    """

    python: str
    pins: list[PackagePin]
    view_arch: str = ""


class TrainingCaller(msgspec.Struct, frozen=True):
    """The part of a training's `DeliveryTerms.details` that its leaders read."""

    python: CallerPython


class TrainingOrder(msgspec.Struct, frozen=True):
    """What the process of a stored training gets from its peer.

    Attributes:
        details: the hash of the job's.
        log: the file of its `ChangeLog`.
        starts: the number of earlier such processes, on any device.
    """

    job: str
    details: str
    log: bytes
    starts: int
    began_ns: int
    umask: int | None
