"""Maps that outlive their caller: `meshwit.map` with a name, and `meshwit.fetch`."""

import contextlib
import math
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final

from meshwit import events
from meshwit.client.connection.control_client import ControlClient
from meshwit.client.console import log_warning
from meshwit.client.delivery.recorded_job import POLL_S, RecordedJob
from meshwit.client.executor import task_output
from meshwit.client.executor.map_results import MapItems, MapResults, has_succeeded
from meshwit.client.executor.map_reuse import EarlierMap, find_earlier_map, list_own_maps
from meshwit.client.executor.map_sending import await_protection
from meshwit.client.executor.map_submission import MapSettings, MapSubmission
from meshwit.client.executor.progress_line import ProgressLine
from meshwit.client.jobs.detached_job import DetachedJob
from meshwit.client.local_fallback_notice import is_in_task
from meshwit.client.mesh import running_peer
from meshwit.client.task_errors import TaskError
from meshwit.model.display_text import sanitize
from meshwit.model.job_options import TITLE_CHARS_MAX, JobOptions
from meshwit.outcome import JobState
from meshwit.peer.control.api import PeerError

LAST_OUTPUT_S: Final = 1.0
"""Time for the last printed lines, which arrive separately from the results."""


class MapJob(DetachedJob):
    """A map that the mesh computes without its caller."""

    def result(
        self, timeout: float | None = None, *, return_exceptions: bool = False, progress: bool = False
    ) -> list[Any]:
        """Wait for the results, as `meshwit.fetch` does."""
        reader = _MapReader(running_peer(), self.id, progress=progress)
        return reader.read_all(timeout, return_exceptions=return_exceptions)

    def items(self) -> MapItems:
        """Return the values and failures so far, as `meshwit.fetch_items` does."""
        return _MapReader(running_peer(), self.id).read_finished()


def fetch(
    name: str, timeout: float | None = None, *, return_exceptions: bool = False, progress: bool = False
) -> list[Any]:
    """The results of your latest map with this name or id, from any of your devices. Waits until it has ended.

    Args:
        return_exceptions: the list holds the exception of each failed call in the place of its value.
        progress: show finished calls and time left, in terminals and notebooks.

    Raises:
        Exception: that of the first call that failed.
        TaskError: the map was cancelled, or no device can run it.
        TimeoutError: it has not ended within `timeout` seconds.
        PeerError: no peer runs on this device, or there is no such map.
    """
    return _find_map(name).result(timeout, return_exceptions=return_exceptions, progress=progress)


def fetch_items(name: str) -> MapItems:
    """Return the values and failures that your latest map with this name or id has so far, without waiting.

    Raises:
        PeerError: no peer runs on this device, or there is no such map.
    """
    return _find_map(name).items()


def _find_map(name: str) -> MapJob:
    if not (found := list_own_maps(running_peer(), name)):
        raise PeerError(f"no device that is online has a map `{name}` of yours", "list all jobs: meshwit jobs")
    return MapJob(found[0].id)


def start_map(
    function: Callable[..., Any] | str,
    iterables: Sequence[Iterable[Any]],
    name: str,
    options: JobOptions,
    settings: MapSettings,
) -> Iterator[Any] | MapJob:
    """See `meshwit.map`. Only a named map that starts now reuses results: files may change before a later start."""
    if not callable(function):
        raise TypeError(f"a stored map takes a function, not {type(function).__name__}")
    if not isinstance(name, str) or len(name) > TITLE_CHARS_MAX or not name.isprintable():
        raise ValueError(f"the name of a map is one line of at most {TITLE_CHARS_MAX} characters")
    if is_in_task():
        raise PeerError("a task cannot start a stored map", "leave out its name")
    peer = running_peer()
    shown_name = name or f"{getattr(function, '__name__', 'map')[:60]}()"
    submission = MapSubmission(function, zip(*iterables, strict=False), shown_name, options, settings)
    earlier = find_earlier_map(peer, submission) if name and not options.is_scheduled else None
    if earlier and earlier.can_stand_in:
        job = earlier.results.job.id
    else:
        job, earlier = earlier.replace(peer) if earlier else submission.start(peer, {}, {}), None
    if not options.is_unattended:
        return _MapReader(peer, job, earlier, progress=settings.progress).read_in_order()
    await_protection(peer, job, is_scheduled=options.is_scheduled)
    return MapJob(job)


class _MapReader:
    """Waits for results. Those of an `earlier` map are checked as they arrive; if one is outdated, it is replaced."""

    def __init__(
        self, peer: ControlClient, job: str, earlier: EarlierMap | None = None, *, progress: bool = False
    ) -> None:
        self._shows_progress = progress
        self._line: ProgressLine | None = None
        self._peer, self._job, self._earlier = peer, job, earlier
        self._deadline = math.inf
        self._pause_s = POLL_S[0]
        self._reported = ""

    def read_finished(self) -> MapItems:
        results = self._open()
        if not any(view.state == "scheduled" for view in self._peer.jobs_like(self._job)):
            results.update()
        return results.load_all()

    def read_all(self, timeout_s: float | None, *, return_exceptions: bool) -> list[Any]:
        self._deadline = math.inf if timeout_s is None else time.monotonic() + timeout_s
        while "scheduled" in (states := {view.state for view in self._peer.jobs_like(self._job)}):
            self._pause()
        try:
            results = self._await_item(self._open(), None)
        except PeerError:
            if "cancelled" in states:
                raise TaskError("the map was cancelled", kind="cancelled") from None
            raise
        finally:
            self._end_progress()
        if not all(map(has_succeeded, results.items.values())):  # the exception is its result
            results.confirm()
        load = self._load_outcome if return_exceptions else self._load
        values = [load(results, number) for number in range(len(results.details.calls))]
        results.confirm()
        return values

    def read_in_order(self) -> Iterator[Any]:
        results = self._earlier.results if self._earlier else self._open()
        count, printer = len(results.details.calls), threading.Thread(target=self._show_output, daemon=True)
        if not results.has_ended:
            printer.start()
        try:
            for number in range(count - 1):
                results = self._await_item(results, number)
                yield self._load(results, number)
            results = self._await_item(results, None)  # a consumer need not ask for more than the last value
        except KeyboardInterrupt as interrupt:
            if not isinstance(interrupt, TaskError):  # that is the failure of one call, and not Ctrl-C
                with contextlib.suppress(PeerError):
                    self._peer.cancel_job(self._job)
            raise
        finally:
            self._end_progress()
        if printer.is_alive():
            printer.join(LAST_OUTPUT_S)
        results.confirm()
        if count:
            yield self._load(results, count - 1)

    def _open(self) -> MapResults:
        return MapResults(RecordedJob(self._peer, self._job))

    def _await_item(self, results: MapResults, number: int | None) -> MapResults:
        """Wait for an item, or with None for the end."""
        self._show_progress(results)
        while number not in results.items and not results.has_ended:
            if new := results.update():
                self._pause_s = POLL_S[0]
            if self._earlier and not self._earlier.accepts(new):
                self._job, self._earlier = self._earlier.replace(self._peer), None
                results = self._open()
            self._show_progress(results)
            if results.job.state is JobState.HELD and results.job.error != self._reported:
                self._reported = results.job.error
                log_warning(sanitize(f"the map is waiting: {self._reported}"))
            if number not in results.items and not results.has_ended:
                self._pause()
        if number is None:
            results.await_files()
        return results

    def _show_progress(self, results: MapResults) -> None:
        if self._shows_progress:
            if self._line is None and self._earlier is None:
                results.update()
            self._line = self._line or ProgressLine(len(results.details.calls), len(results.items))
            self._line.advance_to(len(results.items))

    def _end_progress(self) -> None:
        if self._line is not None:
            self._line.close()

    def _pause(self) -> None:
        if (left_s := self._deadline - time.monotonic()) <= 0:
            raise TimeoutError(f"the map {self._job} has not ended")
        time.sleep(min(left_s, self._pause_s))
        self._pause_s = min(1.2 * self._pause_s, POLL_S[1])

    def _load(self, results: MapResults, number: int) -> Any:
        if number not in results.items:
            reason, kind = (
                (results.job.error, "raised") if results.job.error else ("the map was cancelled", "cancelled")
            )
            raise TaskError(sanitize(f"{reason}; to continue it: meshwit resume {self._job}"), kind=kind)
        return results.load(number)

    def _load_outcome(self, results: MapResults, number: int) -> Any:
        try:
            return self._load(results, number)
        except Exception as error:  # a call can raise anything
            return error

    def _show_output(self) -> None:
        with contextlib.suppress(PeerError):
            for event in self._peer.job_events(self._job):
                if isinstance(event, events.Printed):
                    task_output.show(event.text, event.item, event.peer, stderr=event.stderr)
                elif isinstance(event, events.PeersLeftOut):
                    task_output.show_left_out(event)
