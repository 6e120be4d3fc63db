"""Keeps runs from starting with fewer files than their job is about to give them.

The runs that wait behind one that misses a file were prepared in the same way, and would miss it too. The caller cannot
withdraw them, since the next one starts before it has the reply. So the worker process returns them unstarted.

A request has the `revision` of its job. A miss outdates that revision here, and `RepeatPolicy` begins the next.
"""


class OutdatedRequests:
    """The latest revision in which a run of this worker process has missed files."""

    def __init__(self) -> None:
        self._job, self._revision = "", 0

    def add(self, job: str, revision: int) -> None:
        """Note that a run has missed files."""
        if revision:
            self._job, self._revision = job, revision

    def includes(self, job: str, revision: int) -> bool:
        """Whether a request should be returned unstarted."""
        return job == self._job and 0 < revision <= self._revision
