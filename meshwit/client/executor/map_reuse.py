"""Decides what a named map takes over from an earlier one of the same name."""

import contextlib
import os
from collections import Counter, defaultdict, deque
from collections.abc import Iterable
from functools import partial
from typing import Final

import msgspec

from meshwit.client.connection.control_client import ControlClient
from meshwit.client.console import log_warning
from meshwit.client.delivery.recorded_job import RecordedItem, RecordedJob
from meshwit.client.executor.map_results import MapDetails, MapResults, has_succeeded, read_trace
from meshwit.client.executor.map_submission import THE_FUNCTION, MapSubmission
from meshwit.model.delivery import JobKind
from meshwit.model.display_text import count_text, list_some, sanitize
from meshwit.model.job_variables import describes_session
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.views import JobView
from meshwit.peer.delivery.job_secrets import read_private_parts
from meshwit.pycall.call_inputs import InputCheck
from meshwit.pycall.pickling.fingerprints import adopt_sent_classes
from meshwit.system import SYSTEM
from meshwit.system.known_tools import SESSION_VARIABLES
from meshwit.workspace.path_stamps import CallInput, InputKind, hash_content, stamp_code, stamp_path

EARLIER_MAX: Final = 5
"""Maps of one name that are compared. Each may have to be fetched from another device."""


class EarlierMap:
    """A map with the same name as a submission. Methods raise PeerError."""

    def __init__(self, results: MapResults, submission: MapSubmission, *, is_latest: bool, started: float) -> None:
        self._started_ns = int(started * 10**9)
        self.results, self._submission, self._is_latest = results, submission, is_latest
        parts = read_private_parts(results.job.state_folder)
        self._variables = parts.environment.variables if parts and parts.environment else None
        self._current_variables = dict(os.environ)
        self._check = InputCheck(results.details.chains, self._is_unchanged)
        self._changed_parts = _list_changed_parts(results.details, submission)
        self._outdated = set(results.details.outdated)
        finished = results.update()
        if is_latest:
            results.await_files()
        self._is_current = self.accepts(finished) and not self._outdated

    def accepts(self, new: Iterable[RecordedItem]) -> bool:
        """Whether these further results are those that the submission would get."""
        traces = [read_trace(item) for item in new if has_succeeded(item)]
        for trace in traces:
            self._check.add(trace)
        return self.has_same_code and all(map(self._check.is_valid, traces))

    @property
    def has_same_code(self) -> bool:
        """Whether nothing has changed that concerns all calls."""
        return not self._changed_parts

    def count_finished(self) -> int:
        """Return for how many of the submission's items it has a value."""
        calls = self.results.details.calls
        finished = Counter(calls[number] for number, item in self.results.items.items() if has_succeeded(item))
        return (finished & Counter(self._submission.calls)).total()

    @property
    def can_stand_in(self) -> bool:
        """Whether it has, or is computing, all that the submission asks for. `fetch` finds only the latest map."""
        results, submission = self.results, self._submission
        if not (self._is_latest and self._is_current and results.details.calls == submission.calls):
            return False
        options = msgspec.structs.replace(results.details.options, detach=submission.options.detach, at="", after="")
        if options != submission.options or not all(map(has_succeeded, results.items.values())):
            return False
        if results.has_ended:
            return len(results.items) == len(submission.calls)
        # Its remaining calls may have read anything, and nobody checks them for a caller that leaves.
        return not options.detach and results.job.is_home and results.details.program.folder == submission.folder

    def replace(self, peer: ControlClient) -> str:
        """Start the submission with the results that are still valid, and return its id."""
        results, submission = self.results, self._submission
        usable: dict[bytes, deque[RecordedItem]] = defaultdict(deque)  # equal calls may be random, so each counts once
        wanted, stale = set(submission.calls), set()
        for number, item in sorted(results.items.items()):
            if has_succeeded(item) and (call := results.details.calls[number]) in wanted:
                if self._changed_parts or number in self._outdated or not self._check.is_valid(read_trace(item)):
                    stale.add(number)
                if number not in stale or submission.settings.keep_results:
                    usable[call].append(item)
        self._report(len(stale))
        reused = {number: usable[call].popleft() for number, call in enumerate(submission.calls) if usable.get(call)}
        adopt_sent_classes(results.details.classes)
        is_same_place = results.job.is_home and results.details.program.folder == submission.folder
        is_continued = self.has_same_code or submission.settings.keep_results
        if is_same_place and is_continued and set(submission.calls).issuperset(results.details.calls):
            with contextlib.suppress(PeerError):  # it has just ended
                if not results.has_ended:
                    peer.cancel_job(results.job.id)
                    results.update()
            results.confirm()
        values = {number: item.value for number, item in reused.items()}
        outdated = [number for number, item in reused.items() if item.number in stale]
        return submission.start(peer, values, self._check.chains if reused else {}, outdated)

    def _report(self, stale: int) -> None:
        if not stale:
            return
        count, reason = count_text(stale, "result"), self._explain()
        if self._submission.settings.keep_results:
            message = f"keeping {count}, although {reason}"
        else:
            message = f"{count} cannot be reused, because {reason}; keep_results=True would keep what is finished"
        log_warning(sanitize(f"{self._submission.name}: {message}"))

    def _explain(self) -> str:
        changed = self._changed_parts[:]
        for observed in () if changed else self._check.changed:
            name = os.fsdecode(observed.name)
            if observed.kind is InputKind.UNKNOWN:
                reader = f"native code ({name}) without a file view" if name else "another process, a server or a query"
                return f"the calls use {reader}, so their inputs are unknown"
            if observed.kind is InputKind.VARIABLE:
                changed += [f"the variable {each}" for each in ([name] if name else self._list_changed_variables())]
            else:
                changed.append(name or "the folder")
        if changed:
            return f"{list_some(list(dict.fromkeys(changed)))} changed"
        return "an earlier run kept outdated results" if self._outdated else "the record of their inputs is incomplete"

    def _list_changed_variables(self) -> list[str]:
        names = sorted({*(self._variables or ()), *self._current_variables})
        changed = (name for name in names if not (describes_session(name) or self._has_same_variable(name)))
        return [name for name in changed if not self._is_of_terminal(os.fsencode(name))]

    def _is_of_terminal(self, name: bytes) -> bool:
        """Whether this is a session variable that the code does not name. The run cache ignores those too."""
        return SESSION_VARIABLES.matches(name) and not self._submission.mentions(name)

    def _has_same_variable(self, name: str) -> bool:
        return self._variables is not None and self._variables.get(name) == self._current_variables.get(name)

    def _is_unchanged(self, observed: CallInput) -> bool:
        name, submission = os.fsdecode(observed.name), self._submission
        if observed.kind is InputKind.VARIABLE:
            return self._has_same_variable(name) if name else not self._list_changed_variables()
        if observed.kind is InputKind.ARCHIVED:
            content = submission.archived.get(name)
            return content is not None and any(stamp(content) == observed.stamp for stamp in (hash_content, stamp_code))
        path = os.path.join(submission.folder, name)
        if observed.kind is InputKind.UNKNOWN or stamp_path(observed.kind, path) != observed.stamp:
            return False
        if not os.path.isfile(path) or stamp_path(InputKind.STATUS, path) != observed.stamp:
            return True
        status = os.stat(path)  # its content was not compared, and a replacement may have kept its size and time
        return not status.st_mtime_ns < self._started_ns < SYSTEM.changed_at_ns(status)


def list_own_maps(peer: ControlClient, name: str) -> list[JobView]:
    """The maps of this device's owner with a name or id, the newest first. Other people's results could run code."""
    own = {device.id for device in peer.peers() if device.me or device.own}
    views = {view.id: view for view in (*peer.jobs(), *peer.jobs_like(name))}.values()
    maps = [view for view in views if view.kind == JobKind.MAP and view.submitter_id in own and not view.guest]
    return sorted((view for view in maps if name in (view.id, view.file)), key=lambda view: -view.started)


def find_earlier_map(peer: ControlClient, submission: MapSubmission) -> EarlierMap | None:
    """Return the recent map of the same name that has the most to offer.

    That is the latest one with the same code, or else the latest with results. On the user's word any result will do,
    so it is then the one with the most: the user may have interrupted a run that began to compute them again.
    """
    best: EarlierMap | None = None
    for position, view in enumerate(list_own_maps(peer, submission.name)[:EARLIER_MAX]):
        with contextlib.suppress(PeerError):
            if view.state == "scheduled":
                continue
            results = MapResults(RecordedJob(peer, view.id))
            read = partial(EarlierMap, results, submission, is_latest=position == 0, started=view.started)
            if submission.settings.keep_results:
                best = max(filter(None, (best, read())), key=EarlierMap.count_finished)
                continue
            if not _list_changed_parts(results.details, submission):
                return read()
            if best is None and view.done:
                best = read()
            if view.undelivered and not results.details.options.is_unattended:  # its caller has moved on
                results.update()
                results.confirm()
    return best


def _list_changed_parts(earlier: MapDetails, submission: MapSubmission) -> list[str]:
    """Name the changes that concern all calls. A newly installed package is none."""
    changed = []
    if earlier.function != submission.function:
        names = earlier.parts | submission.parts if earlier.parts else ()
        changed = [name for name in names if earlier.parts.get(name) != submission.parts.get(name)] or ["meshwit"]
    variables = [f"`{name}`" for name, now in submission.globals.items() if earlier.globals.get(name, now) != now]
    if variables and THE_FUNCTION in changed:
        changed = sorted(variables) + [name for name in changed if name != THE_FUNCTION]
    if gone := sorted(set(earlier.installed).difference(submission.installed)):
        named = [f"the package {name.partition('-')[0]}" for name in gone if name.endswith("-info")]
        changed += named or ["an installed package"]
    return changed
