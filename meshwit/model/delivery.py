"""What a job takes along when it leaves its submitter, and where its results belong."""

import enum
from typing import NamedTuple

import msgspec


class JobKind(enum.StrEnum):
    """The command or function that made a job. Fields hold it as a string, so that any stored job opens."""

    SCRIPT = "script"
    RENDER = "render"
    EACH = "each"
    MAP = "map"
    TRAIN = "train"


class NamedProgram(NamedTuple):
    """A program that a job's commands name by `word`, and that the submitter's device has at `file`.

    Attributes:
        file: empty if a command computes the name, so that only a run shows it.
        is_called: the shell runs it, so it is not just an argument.
        is_system: it belongs to the system's packages.
        is_standalone: as far as is known, it needs only its shared libraries and the other named programs.
        is_binary: it runs only on the operating system and architecture for which it was compiled.
    """

    word: bytes
    file: bytes
    is_called: bool
    is_system: bool
    is_standalone: bool
    is_binary: bool = False

    @property
    def is_in_folder(self) -> bool:
        """Whether it is sent as a part of the job's folder."""
        return b"/" in self.word and not self.word.startswith((b"/", b"~", b"../"))


class ScriptDetails(msgspec.Struct, frozen=True):
    """Says where a script's results are delivered.

    `out` is the folder for the results that are files, or empty; `only` names those that are wanted.
    """

    out: bytes = b""
    only: list[str] = []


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
        programs: those that its commands name; None if it runs no commands.
        names_outside: they also name files outside the folder, which only a file view can provide.
        software: for a scheduled job, the `SoftwareManifest` with both.
        obstacle: why some of its items need the submitter's device in any case.
        is_late: the job was running when it got these terms, so the manifest counts only as a part of its records.
        command: that of an `each`, for display.
        requirements: expressions that its script's steps need a device for.
        modules: the top-level modules of installed packages that its Python code is known to import.
        packages: for a scheduled job, the `SoftwareManifest` of each package that goes whole.
        whole: for a scheduled job, see `SentSoftware`.
        package_blobs: those of the inputs that hold packages. A standby fetches them behind the files of tasks.
        left_out: completes "an item that needs ..." if some packages are not among them.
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
    programs: list[NamedProgram] | None = None
    names_outside: bool = False
    software: tuple[str, int] | None = None
    obstacle: str = ""
    is_late: bool = False
    command: str = ""
    requirements: list[str] = []
    modules: list[str] = []
    packages: list[tuple[str, int]] = []
    whole: list[bytes] = []
    package_blobs: list[tuple[str, int]] = []
    left_out: str = ""

    @property
    def blobs(self) -> list[tuple[str, int]]:
        """All that it refers to."""
        return [*filter(None, (self.details, self.manifest, self.software)), *self.inputs]

    def without_inputs(self) -> DeliveryTerms:
        """The terms as they are stored: a specification lists the inputs with the blobs of its arguments."""
        return msgspec.structs.replace(self, inputs=[])
