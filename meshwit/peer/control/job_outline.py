"""What a client needs to show results for a script that only the peer has checked.

This lets a command submit to a running peer without loading controllers, which dominate its startup time.
"""

from typing import TYPE_CHECKING

import msgspec

from meshwit.lang.diagnostics import Diagnostic
from meshwit.lazy import lazy_module

if TYPE_CHECKING:
    from meshwit.lang import compiled_script, offer
    from meshwit.lang.compiled_script import CheckedJob, CompiledScript
else:  # every client reads these messages, also one that runs no script
    compiled_script, offer = lazy_module("meshwit.lang.compiled_script"), lazy_module("meshwit.lang.offer")


class JobOutline(msgspec.Struct, frozen=True):
    """The name of a job, name and type of each variable that is a result, and the warnings of the script."""

    name: str
    results: list[tuple[str, str]] = []
    warnings: list[Diagnostic] = []


def outline_of(script: CompiledScript, job: str) -> JobOutline:
    """The outline of a job."""
    return JobOutline(job, [(name, kind) for name, _, kind in script.jobs[job].results], script.warnings)


def script_from_outline(outline: JobOutline, text: str, filename: str) -> tuple[CompiledScript, CheckedJob]:
    """The script with its job as a client shows them; they cannot run."""
    results = tuple((name, slot, kind) for slot, (name, kind) in enumerate(outline.results))
    job = compiled_script.CheckedJob(outline.name, (), compiled_script.Block(()), 0, results)
    no_controllers = offer.Offer((), (), (), {})
    return compiled_script.CompiledScript({job.name: job}, outline.warnings, text, filename, no_controllers), job
