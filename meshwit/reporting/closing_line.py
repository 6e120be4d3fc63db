"""Builds the one line with which every kind of job ends. Whatever else is known of it belongs to `meshwit explain`."""

from collections.abc import Mapping
from typing import NamedTuple

from meshwit.model.display_text import list_shares
from meshwit.model.durations import format_duration
from meshwit.model.time_account import NO_HELP, TimeAccount, extract_gain


class JobTime(NamedTuple):
    """How long a job took. `summary` is that of `TimeAccount.summarize`, since a peer lists no more of a stored job."""

    elapsed_s: float
    summary: str = ""

    @classmethod
    def from_account(cls, elapsed_s: float, account: TimeAccount | None) -> JobTime:
        """Combine the time by a command's own clock with the leader's account."""
        return cls(elapsed_s, account.summarize(elapsed_s) if account else "")


def format_closing(
    subject: str,
    time: JobTime,
    *remarks: str,
    counts: Mapping[str, int] | None = None,
    devices: Mapping[str, int] | None = None,
    preposition: str = "in",
) -> str:
    """Return a line such as `8 runs in 47 s, 1 failed: 4 on laptop, 4 on den; about 1 min 30 s on laptop alone`.

    Args:
        remarks: end the line; empty ones are left out.
        counts: the items that are worth counting apart, such as those that `failed`; zeros are left out.
        devices: the number of items on each.
    """
    line = f"{subject} {preposition} {format_duration(time.elapsed_s)}"
    line += "".join(f", {count:,} {state}" for state, count in (counts or {}).items() if count)
    if devices:
        line += f": {list_shares(devices)}"
    if (gain := extract_gain(time.summary)).endswith(NO_HELP):
        gain += " (see `meshwit explain`)"
    return "; ".join(filter(None, (line, gain, *remarks)))
