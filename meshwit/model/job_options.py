"""The options that a user gives for any kind of job, and the ticket that travels with the job."""

from typing import Final, Protocol

import msgspec

TITLE_CHARS_MAX: Final = 120
PRIORITY_MAX: Final = 1_000_000


class JobOptions(msgspec.Struct, frozen=True, omit_defaults=True):
    """The options of a submission, as they were written; `stream_needs` parses those for its tasks.

    Attributes:
        title: shown in lists instead of the job's name.
        priority: orders the jobs of one person, highest first.
        at: start time: `22:00` or `2027-03-01 22:00`, optionally followed by a zone such as `Europe/Berlin`.
        after: id, name or title of a job that must complete first.
        every: days on which the job repeats: `day`, `week`, `mon-fri` or `sat,sun`.
        borrow: also use the devices that other meshes lend. They can read the work.
        verify_all: recompute every borrowed result, instead of a sample.
        keep_unchecked: use borrowed results even if nothing of them can be checked, because the work is random.
        detach: the submitter does not wait for it.
        requires: a condition for the devices.
        cores, memory, gpus, gpu_memory, resources: what each item uses.
        timeout: for one item: seconds, or as `10min`.
        retries: further tries for an item that fails.
        on_end: a command, a webhook URL or `notify`, for when it has ended and its results have arrived.
    """

    title: str = ""
    priority: int = 0
    at: str = ""
    after: str = ""
    every: str = ""
    borrow: bool = False
    verify_all: bool = False
    keep_unchecked: bool = False
    detach: bool = False
    requires: str = ""
    cores: int = 0
    memory: str | int = ""
    gpus: int = 0
    gpu_memory: str | int = ""
    resources: tuple[str, ...] | dict[str, int] = ()
    timeout: str | float = ""
    retries: int = 0
    on_end: str = ""

    @property
    def is_unattended(self) -> bool:
        """True if the job must be able to run without its submitter."""
        return self.detach or self.is_scheduled

    @property
    def is_scheduled(self) -> bool:
        """True if the job starts later."""
        return bool(self.at or self.after or self.every)

    def check(self) -> None:
        """Raise ValueError for an invalid title, priority or combination."""
        if self.verify_all and not self.borrow:
            raise ValueError("--verify-all needs --borrow")
        if self.keep_unchecked and not self.borrow:
            raise ValueError("--keep-unchecked needs --borrow")
        if len(self.title) > TITLE_CHARS_MAX or not self.title.isprintable():
            raise ValueError(f"a title is one line of at most {TITLE_CHARS_MAX} characters")
        if self.retries < 0:
            raise ValueError(f"the number of retries cannot be {self.retries}")
        if abs(self.priority) > PRIORITY_MAX:
            raise ValueError(f"a priority is between {-PRIORITY_MAX} and {PRIORITY_MAX}, not {self.priority}")


NO_OPTIONS: Final = JobOptions()


def parse_whole_number(text: str, option: str) -> int:
    """The number that a user has typed for an option. Raises ValueError."""
    try:
        return int(text)
    except ValueError:
        raise ValueError(f"{option}: `{text}` is not a whole number") from None


class JobTicket(msgspec.Struct, frozen=True, array_like=True):
    """Whose a job is and where it stands in that person's queue. It stays the same under every leader.

    Attributes:
        device: id of the peer that it was submitted on.
        submitted_at: seconds since 1970; 0 if unknown.
        guest: name of the shared link through which it was submitted. It then counts as another person's code.
        full_access: that link has full access, so the job may use its folder, and the share of the device's owner.
        interactive: it is a Python caller's calls, which run beside the owner's first job instead of queueing.
        name: of the job in its script, or of the program.
        part_of: for the later streams of a program, the id under which all of them are listed.
        kind: its `JobKind`; empty if it has no `DeliveryTerms`.
    """

    device: str
    submitted_at: float = 0.0
    title: str = ""
    priority: int = 0
    guest: str = ""
    interactive: bool = False
    name: str = ""
    part_of: str = ""
    kind: str = ""
    full_access: bool = False


class LinkedJob(Protocol):
    """A record that says which shared link started a job, as a `JobTicket` does."""

    @property
    def guest(self) -> str:
        """The name of the link; empty if none started it."""

    @property
    def full_access(self) -> bool:
        """Whether the link has full access."""


def limited_guest(job: LinkedJob) -> str:
    """The name of the guest whose share and limits apply to a job; empty if those of the device's owner do."""
    return "" if job.full_access else job.guest
