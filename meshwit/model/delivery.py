"""What a job takes along when it leaves its submitter, and where its results belong."""

from __future__ import annotations

import enum

import msgspec


class JobKind(enum.StrEnum):
    """The command or function that made a job. Fields hold it as a string, since later releases may add kinds."""

    SCRIPT = "script"
    RENDER = "render"
    EACH = "each"
    MAP = "map"
    TRAIN = "train"


class DeliveryTerms(msgspec.Struct, frozen=True, omit_defaults=True):
    """Part of a job's specification. Blobs are named by hash and size.

    Attributes:
        folder: the destination on the submitter's device; empty if the results stay until someone fetches them.
        details: whatever its kind needs to write the results, such as the names of frames.
        inputs: further blobs that each standby stores before it counts as one.
        is_private: only the devices of the submitter's owner store and lead it. They also get the caller's variables.
        starts_at_home: if it is scheduled, no other device may start it.
        manifest: the `FolderManifest`, if the job works on a folder and records its changes.
        may_expire: no device awaits the results, so they expire even if nobody has fetched them.
        tasks_per_slot: see `Resources`.
        mount_point: that of the drive with the folder. Only the submitter's own copy of the terms has it.
    """

    kind: str
    folder: bytes = b""
    details: tuple[str, int] | None = None
    inputs: list[tuple[str, int]] = []
    is_private: bool = False
    starts_at_home: bool = False
    manifest: tuple[str, int] | None = None
    may_expire: bool = False
    tasks_per_slot: int = 0
    mount_point: bytes = b""

    @property
    def blobs(self) -> list[tuple[str, int]]:
        """All that it refers to."""
        return [*filter(None, (self.details, self.manifest)), *self.inputs]

    def without_inputs(self) -> DeliveryTerms:
        """The terms as they are stored: a specification lists the inputs with the blobs of its arguments."""
        return msgspec.structs.replace(self, inputs=[])
