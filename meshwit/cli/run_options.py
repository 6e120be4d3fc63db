"""The options of `meshwit run`."""

import os
from pathlib import Path
from typing import Any, NamedTuple

from meshwit.client.errors import CommandError
from meshwit.model.delivery import ScriptDetails
from meshwit.model.job_options import NO_OPTIONS, JobOptions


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
            "late_delivery": ScriptDetails(os.fsencode(self.out.absolute()), list(self.only)),
        }

    @property
    def alone(self) -> bool:
        """True if the job must run in this process; `workers` implies it, since only a pool of this process can have
        that size."""
        return self.here or self.workers is not None


def check_roots(roots: list[Path]) -> tuple[Path, ...]:
    """The folders that activities may read and write; by default the current one. Raises CommandError."""
    for root in roots:
        if not root.is_dir():
            raise CommandError(f"--root: there is no folder {root}")
    return tuple(roots) or (Path.cwd(),)
