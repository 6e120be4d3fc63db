"""What commands and peers ask each other about the delivery of a job."""

from pathlib import Path
from typing import Annotated, Final

import msgspec

from meshwit.model.delivery import DeliveryTerms
from meshwit.outcome import JobState
from meshwit.peer.delivery.readiness import Obstacle
from meshwit.peer.protocol.replication import Term

FOLDER: Final = "deliveries"
"""In a profile: one folder per job."""
JobId = Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-z]{1,64}\Z")]


class RecordCursor(msgspec.Struct, frozen=True):
    """A position among the records that count under one leader. Under another one, reading starts over."""

    epoch: int = 0
    leader: str = ""
    position: Annotated[int, msgspec.Meta(ge=0)] = 0


class RecordQuery(msgspec.Struct, frozen=True):
    """Asks for a job's next records: the results of its items, or with `changes` those to its folder."""

    job: JobId
    cursor: RecordCursor = RecordCursor()
    changes: bool = False
    only_own: bool = False
    """Trust only the devices of this owner."""


class PagedRecord(msgspec.Struct, frozen=True, array_like=True):
    """An encoded `LogRecord`, and the epoch of the leader that wrote it."""

    epoch: int
    body: bytes
    buffers: list[bytes]


class RecordPage(msgspec.Struct, frozen=True):
    """The answer to a `RecordQuery`.

    Attributes:
        stored: for a command, the blob with the list of `records` instead, if they are large.
        has_more: further records can be read at once.
        state, error: how the job has ended, on its last page.
        term: that of the leader whose records count.
    """

    cursor: RecordCursor
    records: list[PagedRecord] = []
    stored: tuple[str, int] | None = None
    has_more: bool = False
    state: JobState | None = None
    error: str = ""
    term: Term | None = None


class DeliveryView(msgspec.Struct, frozen=True):
    """A job's terms, with their blobs on this device.

    Attributes:
        is_home: it was submitted here.
        delivered_epoch: that of the leader whose results have all arrived; 0 for none.
    """

    terms: DeliveryTerms
    is_home: bool = False
    delivered_epoch: int = 0


class DeliveryReceipt(msgspec.Struct, frozen=True):
    """All results of the leader with this epoch have arrived; or, with a `problem`, why they have not.

    Attributes:
        is_for_values: it covers only the values of a map, and not the files that its calls have written.
            A stored receipt may have None.
        term: that leader's; a stored receipt may have only the epoch.
    """

    epoch: int = 0
    problem: str = ""
    is_for_values: bool | None = None
    term: Term | None = None

    def covers(self, term: Term) -> bool:
        """Whether a term needs no further delivery. The halves of a split mesh can reach the same epoch."""
        return term.epoch <= self.epoch if self.term is None else term <= self.term


class SendingView(msgspec.Struct, frozen=True):
    """How far a job's inputs have come, by the names of the other devices.

    Attributes:
        stored: these can continue the job.
        receiving: the bytes that these have so far.
        refused: why these cannot.
        is_over: the job has ended or has another leader, so nothing more is sent.
        awaits_software: the programs that its first runs use, if it has any, have yet to follow.
        is_sending_software: some are on their way.
        obstacle: why the devices that store the job could not finish it.
        awaits_run: that can change while the job runs.
        caveat: see `Obstacle`.
    """

    total_bytes: int = 0
    stored: list[str] = []
    receiving: dict[str, int] = {}
    refused: dict[str, str] = {}
    is_over: bool = False
    awaits_software: bool = False
    is_sending_software: bool = False
    obstacle: str = ""
    awaits_run: bool = False
    caveat: str = ""

    def with_obstacle(self, obstacle: Obstacle) -> SendingView:
        """Return the view with what the devices that store the job lack."""
        reason, is_temporary, caveat = obstacle
        return msgspec.structs.replace(self, obstacle=reason, awaits_run=is_temporary, caveat=caveat)


def delivery_folder(profile: Path, job: str) -> Path:
    """Where a device keeps the state of a job's delivery."""
    return profile / FOLDER / job
