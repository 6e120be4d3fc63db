"""Names a journal, without loading the modules that write one."""

from typing import NamedTuple


class JournalledJob(NamedTuple):
    """The job whose journal gets the changes of a step's calls, and the caller's folder."""

    id: str
    title: str
    folder: str
