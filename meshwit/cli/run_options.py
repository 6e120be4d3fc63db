"""The options of `meshwit run`."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any, NamedTuple

from meshwit.client.errors import CommandError
from meshwit.lazy import lazy_pattern
from meshwit.model.job_options import NO_OPTIONS, JobOptions
from meshwit.model.number_ranges import numbers_in

_DURATION = re.compile(r"(\d+(?:\.\d+)?)\s*(sec|min|[smhdw])\s*", re.IGNORECASE)
_SECONDS = {"s": 1, "sec": 1, "m": 60, "min": 60, "h": 3600, "d": 86400, "w": 7 * 86400}
KEEP_MAX_S = 366 * 86400
SIZE_BYTES_MAX = 2**63 - 1
"""The largest size that systems and messages can express."""
_SIZE = lazy_pattern(r"(\d+(?:\.\d+)?)\s*([kmgt]?)(i?)b?", re.IGNORECASE)
_POWERS = {"": 0, "k": 1, "m": 2, "g": 3, "t": 4}


class RunOptions(NamedTuple):
    """The options of one run.

    `arguments` holds the non-option words: the script's parameters. With `detach` the job is not followed. Its
    outcome is kept for `keep_s` seconds; `standbys` peers can take it over. `on_end` sets the completion
    notification. `typed` names the options given explicitly.
    """

    script: str
    job: str
    params: Path | None
    only: tuple[str, ...]
    out: Path
    as_json: bool
    watch: bool
    quiet: bool
    workers: int | None
    roots: tuple[Path, ...]
    time_limit_s: float | None
    memory_limit_bytes: int | None
    arguments: tuple[str, ...]
    here: bool = False
    plan: bool = False
    detach: bool = False
    keep_s: float = 86400.0
    standbys: int = 2
    on_end: str = ""
    typed: frozenset[str] = frozenset()
    queue: JobOptions = NO_OPTIONS

    @property
    def submit_fields(self) -> dict[str, Any]:
        """The options that the job's leader receives, as fields of `Submit`."""
        return {
            "roots": self.roots,
            "time_limit_s": self.time_limit_s,
            "memory_max_bytes": self.memory_limit_bytes,
            "keep_s": self.keep_s,
            "standbys": self.standbys,
            "only": list(self.only) or None,
            "on_end": self.on_end,
            "queue": self.queue,
            "brief": not self.as_json,
        }

    @property
    def alone(self) -> bool:
        """True if the job must run in this process; `workers` implies it, since only a pool of this process can have
        that size."""
        return self.here or self.workers is not None


def parse_size(text: str, option: str) -> int:
    """Bytes of `2GiB`, `512 MB`, `1.5g` or a plain number; `k`, `m`, `g` with an `i` count by 1024.

    Raises:
        CommandError: the text is not a size, is zero, or more than any device has.
    """
    found = _SIZE.fullmatch(text.strip())
    size = float(found[1]) * (1024 if found[3] else 1000) ** _POWERS[found[2].lower()] if found else 0
    if not 1 <= size <= SIZE_BYTES_MAX:
        raise CommandError(f"{option}: `{text}` is not a size", "for example, 2GiB, 512MB or 1000000")
    return int(size)


def parse_duration(text: str, option: str) -> float:
    """Seconds of `90s`, `30min`, `1h30min`, `7d` or `2w`.

    Raises:
        CommandError: the text is not a duration, or is longer than a year.
    """
    parts = _DURATION.findall(text)
    seconds = sum(float(number) * _SECONDS[unit.lower()] for number, unit in parts)
    if not parts or _DURATION.sub("", text).strip():
        raise CommandError(f"{option}: `{text}` is not a duration", "for example, 90s, 30min, 12h or 7d")
    if seconds > KEEP_MAX_S:
        raise CommandError(f"{option}: `{text}` is longer than a year")
    return seconds


def checked_roots(roots: list[Path]) -> tuple[Path, ...]:
    """The folders that activities may read and write; by default the current one. Raises CommandError."""
    for root in roots:
        if not root.is_dir():
            raise CommandError(f"--root: there is no folder {root}")
    return tuple(roots) or (Path.cwd(),)


def parse_ranges(text: str, noun: str) -> list[int]:
    """The numbers of `10-50,80`. Raises CommandError."""
    try:
        return numbers_in(text, noun)
    except ValueError as error:
        raise CommandError(str(error), "for example, 10-50,80") from None
