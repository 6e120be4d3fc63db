"""Removes secrets from what goes into a bug report.

A secret cannot be recognized by its value: it may be short, or come from the variables of another shell. So whatever
could carry one is left out as a whole: commands, the inputs of items, and what programs have printed. The local logs
keep those, because their owner needs them. Names of files and devices stay, since no diagnosis works without them.
"""

import re
from collections.abc import Mapping
from typing import Any, Final

from msgspec.structs import asdict, replace

from meshwit.attempts.causes import DiscardReason
from meshwit.peer.control.views import REPLY_PREFIX, JobView, PeerView
from meshwit.peer.exchange.contact import pairing_tokens
from meshwit.peer.trust import join_tokens
from meshwit.workspace.attempt_log import LoggedAttempt

REMOVED: Final = "[removed]"
VALUE_CHARS_MIN: Final = 8
"""Shorter values of variables, such as `1` or `true`, also occur by chance."""

_PUBLIC_JOB_STRINGS: Final = frozenset({"id", "kind", "state", "leader", "submitter", "time_summary", "protection"})
"""A job's name and title default to its command, and other strings quote those of other jobs, or an item's input."""

# Stored logs and explanations are plain text, so these messages are recognized instead of being marked.
# Each pattern's group stays, and the rest of its match is removed.
_PRIVATE_PARTS: Final = (
    rf"({join_tokens.PREFIX}|{pairing_tokens.PREFIX}|{REPLY_PREFIX})[a-z2-7]{{16,}}",
    r"(https?://)\S+",  # A password, a path and a fragment can each be a token.
    r"(the command has failed with exit code -?\d+: ).*",  # This is the stderr of `--on-end`.
    r"(?s)(\Auv failed: ).*",
    r"(fails items that other devices finish ).*",
    r"(each ).*(?=, job \w+: )",  # A missed start names the job by its title.
    r"(\Awaiting behind ).*",
    r"(\Awaiting for ).*(?= \(\w+\) to complete)",
)


def redact_job(job: JobView) -> dict[str, Any]:
    """Return a job's fields without its free-form strings. A string that is added later is left out by default."""
    return {
        name: value for name, value in asdict(job).items() if name in _PUBLIC_JOB_STRINGS or not isinstance(value, str)
    }


def redact_peer(peer: PeerView) -> PeerView:
    """Remove the error of the items that have failed on a peer."""
    return replace(peer, note=REMOVED) if peer.failures else peer


def redact_attempt(attempt: LoggedAttempt) -> LoggedAttempt:
    """Remove an attempt's input or command, and the error with which it has failed."""
    if attempt.reason == DiscardReason.FAILURE.name:
        attempt = replace(attempt, repeated_because=DiscardReason.FAILURE.value)
    return replace(attempt, title="")


class Redactor:
    """Removes tokens, URLs and quoted output from strings, and replaces the values of variables by their names."""

    def __init__(self, variables: Mapping[str, str]) -> None:
        distinctive = [(name, value) for name, value in variables.items() if len(value) >= VALUE_CHARS_MIN]
        # The longest value goes first, because it may contain a shorter one.
        self._variables = sorted(distinctive, key=lambda variable: -len(variable[1]))

    def redact(self, message: str) -> str:
        """Redact a message, or a whole log of plain lines."""
        for pattern in _PRIVATE_PARTS:
            message = re.sub(pattern, rf"\1{REMOVED}", message)
        for name, value in self._variables:
            message = message.replace(value, f"${name}")
        return message

    def redact_json(self, value: Any) -> Any:
        """Redact each string of a decoded JSON value."""
        if isinstance(value, dict):
            return {name: self.redact_json(member) for name, member in value.items()}
        if isinstance(value, list | tuple):
            return [self.redact_json(member) for member in value]
        return self.redact(value) if isinstance(value, str) else value
