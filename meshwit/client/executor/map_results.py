"""Reads the recorded results of a named map."""

import pickle
from typing import Any, NamedTuple

import msgspec

from meshwit.client.console import log_warning
from meshwit.client.delivery.folder_delivery import list_notes
from meshwit.client.delivery.kinds import deliver_home
from meshwit.client.delivery.recorded_job import RecordedItem, RecordedJob
from meshwit.client.errors import CommandError
from meshwit.client.task_errors import TaskError, exception_of
from meshwit.model.display_text import sanitize
from meshwit.model.job_options import JobOptions
from meshwit.outcome import JobState
from meshwit.peer.control.api import PeerError
from meshwit.peer.delivery.stored_callers import StoredCaller
from meshwit.pycall.call_inputs import CallTrace, InputChains
from meshwit.pycall.pickling.call_pickles import loaded
from meshwit.pycall.pickling.fingerprints import adopt_sent_classes


class MapDetails(StoredCaller, frozen=True):
    """The `DeliveryTerms.details` of a map.

    Attributes:
        function: the fingerprint of the function, the caller's modules and its settings.
        calls: that of each call's arguments.
        installed: the caller's packages, with their versions.
        classes: see `describe_sent_classes`.
        chains: those on which its reused results depend.
        parts: the fingerprints of which `function` is made, by what a message calls them.
        globals: those of some of the function's globals, by their names.
        outdated: the items whose results were kept only on the user's word.
    """

    function: bytes
    calls: list[bytes]
    installed: list[str]
    classes: dict[str, tuple[str, bytes]]
    chains: InputChains
    options: JobOptions
    parts: dict[str, bytes] = {}
    globals: dict[str, bytes] = {}
    outdated: list[int] = []


class MapItems(NamedTuple):
    """The outcomes of a map so far, by the positions of their items.

    Attributes:
        values: what calls have returned.
        errors: what calls have raised, or why their value cannot be loaded.
        pending: the items that have no outcome.
    """

    values: dict[int, Any]
    errors: dict[int, Exception]
    pending: list[int]


class MapResults:
    """The results so far. Methods raise PeerError.

    Attributes:
        items: by number.
    """

    def __init__(self, job: RecordedJob) -> None:
        if not job.terms.is_private:
            raise PeerError(f"the job {job.id} is not a map of yours")
        self.job = job
        self.details = job.read_details(MapDetails)
        self.items: dict[int, RecordedItem] = {}
        self._has_classes = False

    @property
    def has_ended(self) -> bool:
        """Whether the map had ended at the last `update`. A held map continues by itself."""
        return self.job.state not in (None, JobState.HELD)

    def update(self) -> list[RecordedItem]:
        """Read and return what is new."""
        new = []
        for item in self.job.read_new_items():
            if isinstance(item, RecordedItem):
                self.items[item.number] = item
                new.append(item)
            else:
                self.items.pop(item.number, None)
        self.job.error = self.job.error.replace("`Python.CallStored`", "the function")
        return new

    def confirm(self) -> None:
        """Let the values expire, if the map has ended. Its files stay until they are delivered."""
        self.job.confirm(is_for_values=self.job.terms.manifest is not None)

    def await_files(self) -> None:
        """On the submitter's device, wait until the folder has the files of a map that has ended."""
        job = self.job
        if not (self.has_ended and job.is_home and job.terms.manifest):
            return
        try:
            if job.is_undelivered():
                deliver_home(RecordedJob(job.peer, job.id))
            notes = list_notes(job)
        except (CommandError, OSError, PeerError) as reason:  # the values are of use all the same
            notes = [f"the files of the map have not arrived: {reason}"]
        for note in notes:
            log_warning(sanitize(note))

    def load_all(self) -> MapItems:
        """Return the outcomes as of the last `update`."""
        outcomes = MapItems({}, {}, [])
        for number in range(len(self.details.calls)):
            if number not in self.items:
                outcomes.pending.append(number)
                continue
            try:
                outcomes.values[number] = self.load(number)
            except Exception as error:  # a call can raise anything
                outcomes.errors[number] = error
        return outcomes

    def load(self, number: int) -> Any:
        """The value of an item. Raises the exception of its call."""
        if not self._has_classes:
            adopt_sent_classes(self.details.classes)
            self._has_classes = True
        item = self.items[number]
        if has_succeeded(item):
            return loaded(*item.value[1:3])
        error: BaseException = TaskError(item.error or "the call has failed")
        if isinstance(item.value, tuple | list):
            error = exception_of(*loaded(*item.value[1:3]))
        elif isinstance(item.value, bytes):
            try:
                error = exception_of(*loaded(item.value, ()))
            except (ImportError, AttributeError, pickle.UnpicklingError) as reason:
                error.add_note(f"its exception cannot be loaded here: {reason}")
        error.add_note(f"item {number} of the map")
        raise error


def has_succeeded(item: RecordedItem) -> bool:
    """Whether a call has returned a value."""
    return not item.error and isinstance(item.value, tuple | list) and bool(item.value[0])


def read_trace(item: RecordedItem) -> CallTrace:
    """The trace of a call that has succeeded."""
    return msgspec.msgpack.decode(item.value[3][0], type=CallTrace)
