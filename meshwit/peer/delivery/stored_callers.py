"""What a Python job stores of its caller."""

import msgspec

from meshwit.environments.descriptions import CallerPython, PackagePin
from meshwit.pycall.caller_context import CallerContext
from meshwit.workspace.file_view.availability import CallerView


class ReusedResults(msgspec.Struct, frozen=True):
    """Results of an earlier map: their step, their items in the new one, and the encoded list of their values."""

    path: tuple[int, ...]
    numbers: list[int]
    header: bytes
    buffers: list[bytes]


class MapFiles(msgspec.Struct, frozen=True):
    """What a map's submitter knows about the files that it has sent ahead.

    Attributes:
        outside: a path that the map names, and that is absolute or outside its folder; may be empty.
        omitted: examples of what did not fit into the manifest, by their extensions.
        runs_at_home: the submitter's device meets its requirement.
    """

    outside: bytes = b""
    omitted: dict[bytes, bytes] = {}
    runs_at_home: bool = True


class StoredCaller(msgspec.Struct, frozen=True, kw_only=True):
    """The part of a map's `DeliveryTerms.details` that its leaders read.

    Attributes:
        program: without its variables and keys.
        packages: the hash of its `sent_packages`.
        reused: the hash of its `ReusedResults`; may be empty.
        files: None unless its folder was sent ahead.
        view: that of `program`, which is stored without one.
        deferred: the packages that devices with views may still lack; see `late_packages`.
    """

    program: CallerContext
    packages: str
    reused: str
    files: MapFiles | None = None
    view: CallerView | None = None
    deferred: list[PackagePin] = []


class PackageSurvey(msgspec.Struct, frozen=True):
    """Asks which packages of a caller with this Python version its owner's other devices lack.

    Attributes:
        view_arch: if set, the caller stays to serve views, so a device with views and this processor can wait for large
            packages; see `late_packages`.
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
