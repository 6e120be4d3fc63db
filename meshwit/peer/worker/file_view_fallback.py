"""Decides what follows when a Python call fails in a file view on this device. Shell.

A step leaves its view if the caller's Python cannot serve it here. It then runs as it would on a device without views.
A step whose call has changed the software, or whose processes do not start, first does without the software mount and
without templates.
"""

import re
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final

from meshwit.attempts.causes import DiscardReason
from meshwit.lazy import is_installed
from meshwit.peer.exec.messages import TaskFailure

OUTDATED_MAX: Final = 3
"""Repeats of one call after conflicts, before its failure counts against this device."""
REPORTED_MAX: Final = 3
"""Causes of discarded calls, per step. `meshwit explain` has the others."""
_REMEDY: Final = (
    "to avoid that, let each call write and close files of its own; "
    "if a file is only a library's cache or log, set MESHWIT_TOOL_STATE to its path"
)
_MISSING_MODULE: Final = re.compile(r"No module named '(\w+)'")


@dataclass(slots=True)
class _Step:
    leave: Callable[[str], None] | None
    is_last_resort: bool
    unshare: Callable[[], None] | None
    has_left: bool = False
    viewed_batches: set[int] = field(default_factory=set)
    sharing_batches: set[int] = field(default_factory=set)
    outdated: Counter[int] = field(default_factory=Counter)
    reported: set[str] = field(default_factory=set)


class StepViews:
    """The steps whose calls run in views.

    Args:
        refuse: ends a step with a reason.
        notify: sends a line to the caller of a step.
    """

    def __init__(self, refuse: Callable[[int, str], object], notify: Callable[[int, str], object]) -> None:
        self._refuse, self._notify = refuse, notify
        self._steps: dict[int, _Step] = {}

    def open(
        self,
        number: int,
        leave: Callable[[str], None] | None,
        unshare: Callable[[], None] | None = None,
        *,
        is_last_resort: bool = False,
    ) -> None:
        """Follow a step.

        Args:
            leave: prepares it without a view, for a reason; None if it requires one.
            unshare: prepares it with views that share no software.
            is_last_resort: no other device would repeat a call that the view refuses, so the step then leaves it.
        """
        self._steps[number] = _Step(leave, is_last_resort, unshare)

    def close(self, number: int) -> None:
        """Forget a step."""
        self._steps.pop(number, None)

    def note_batch(self, number: int, batch: int) -> None:
        """Note that a batch goes to the pool."""
        if (step := self._steps.get(number)) and not step.has_left:
            step.viewed_batches.add(batch)
            step.sharing_batches.update([batch] if step.unshare else ())

    def forget_batch(self, number: int, batch: int) -> None:
        """Note that a batch has ended."""
        if step := self._steps.get(number):
            step.viewed_batches.discard(batch)
            step.sharing_batches.discard(batch)

    def screened(self, number: int, batch: int, failures: Mapping[int, TaskFailure]) -> dict[int, TaskFailure]:
        """Mark the failures after which the call is simply repeated."""
        step, screened = self._steps.get(number), dict(failures)
        for item, failure in failures.items() if step and batch in step.viewed_batches else ():
            assert step is not None
            self._report_discard(number, step, failure)
            cause = failure.discard and failure.discard.reason
            if "SIGILL" in failure.message and failure.kind in ("killed", "unloadable", "unstartable"):
                self._refuse(number, "has a processor that lacks an instruction of the caller's software")
            elif cause is DiscardReason.CONFLICT and step.outdated[item] < OUTDATED_MAX:
                step.outdated[item] += 1
            elif cause is DiscardReason.SOFTWARE or (failure.kind == "unstartable" and batch in step.sharing_batches):
                if (unshare := step.unshare) and not step.has_left:
                    step.unshare = None
                    unshare()
            elif step.leave and (reason := _explain_leaving(failure, is_last_resort=step.is_last_resort)):
                if not step.has_left:
                    step.has_left = True
                    step.leave(reason)
            else:
                continue
            screened[item] = TaskFailure("raised", failure.type, failure.message, awaits_environment=True)
        return screened

    def _report_discard(self, number: int, step: _Step, failure: TaskFailure) -> None:
        """The call may have printed results, which the user must not take for those that count."""
        discard = failure.discard
        if (
            discard is None
            or failure.has_connected
            or discard.reason in (DiscardReason.OVERTAKEN, DiscardReason.SHARED)
        ):
            return
        if discard.detail not in step.reported and len(step.reported) < REPORTED_MAX:
            step.reported.add(discard.detail)
            self._notify(number, f"a call was discarded with all that it wrote, because it {discard.detail}")
            if len(step.reported) == 1 and discard.reason is not DiscardReason.SOFTWARE:
                self._notify(number, _REMEDY)


def _explain_leaving(failure: TaskFailure, *, is_last_resort: bool) -> str:
    is_broken = failure.kind == "unloadable" and failure.type in ("", "ImportError", "ModuleNotFoundError")
    if failure.kind == "unstartable" or is_broken:
        cause = failure.traceback.strip().rpartition("\n")[2] or failure.message
        return f"the caller's Python does not start there ({cause})"
    if (discard := failure.discard) and discard.reason is not DiscardReason.OVERTAKEN:
        return f"a call {discard.detail}" if is_last_resort or discard.reason is DiscardReason.NO_VIEW else ""
    if (found := _MISSING_MODULE.fullmatch(failure.message)) and is_installed(found[1]):
        return f"only it has {found[1]}"
    return ""
