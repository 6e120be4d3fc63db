"""Keeps the results of the Python calls whose changes are applied before their workers have reported them. Shell.

If such a worker is lost, or its process dies, the result from the commit takes the place of the report. So applied
changes are never applied again, and no call fails with its files in place.
"""

import array
import asyncio
import contextlib
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, NamedTuple

import msgspec

from meshwit.cancel_shield import wait_shielded
from meshwit.codec import Buffer
from meshwit.model.ids import PeerId
from meshwit.peer.exec.messages import TaskFailure
from meshwit.peer.protocol.tasks import TaskResults, span

_NO_RESULT: Final = TaskFailure("killed", "", "its changes were applied, but its result was lost", has_connected=True)


class _Commit(NamedTuple):
    peer: PeerId
    result: bytes
    is_applied: asyncio.Future[bool]


class CommittedCalls:
    """The commits of all streams that this peer leads.

    Args:
        take: gives a report to the leader of its step.
    """

    def __init__(self, take: Callable[[PeerId, TaskResults, Sequence[Buffer]], None]) -> None:
        self._take = take
        self._commits: dict[int, dict[int, _Commit]] = {}

    def begin(self, step: int, peer: PeerId, item: int, result: bytes) -> Callable[[bool], None]:
        """Note a commit with its `RunningTask.encode_result`. Returns the function that says whether it was applied."""
        is_applied: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
        self._commits.setdefault(step, {})[item] = _Commit(peer, result, is_applied)
        return is_applied.set_result

    async def is_applied(self, step: int, item: int) -> bool:
        """Whether an earlier attempt at an item has been committed. Its process has then died with the result."""
        commit = self._commits.get(step, {}).get(item)
        return commit is not None and await wait_shielded(commit.is_applied)

    def screen(self, peer: PeerId, report: TaskResults, retry: Callable[[], None]) -> bool:
        """Return whether a report can be taken now. If not, `retry` is called once its calls are committed."""
        if not (commits := self._commits.get(report.step)):
            return True
        found = {item: commits[item] for item in report.items.numbers if item in commits and commits[item].peer == peer}
        for commit in found.values():
            if not commit.is_applied.done():
                commit.is_applied.add_done_callback(lambda _: retry())
                return False
        for item, commit in found.items():
            del commits[item]
            failure = report.failures.get(item)
            if failure and (failure.discard or failure.kind == "killed"):
                self._recover(report.step, item, commit, commit.is_applied)
        return True

    def worker_left(self, peer: PeerId) -> None:
        """Report the calls of a lost worker in its place."""
        for step, commits in self._commits.items():
            for item in [item for item, commit in commits.items() if commit.peer == peer]:
                commit = commits.pop(item)
                commit.is_applied.add_done_callback(partial(self._recover, step, item, commit))

    def forget(self, step: int) -> None:
        """Drop the commits of a step that has ended."""
        self._commits.pop(step, None)

    def _recover(self, step: int, item: int, commit: _Commit, is_applied: asyncio.Future[bool]) -> None:
        if not is_applied.result():
            return
        header, buffers = b"", list[bytes]()
        with contextlib.suppress(ValueError):  # there is no result, or the worker has sent something else
            header, *buffers = msgspec.msgpack.decode(commit.result, type=list[bytes])
        failures = {} if header else {item: _NO_RESULT}
        report = TaskResults(step, span([item]), header, array.array("f", [0.0]).tobytes(), failures=failures)
        self._take(commit.peer, report, buffers)
