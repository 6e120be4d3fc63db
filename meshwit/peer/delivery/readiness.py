"""Decides when a job is worth sending ahead, and whether it can then end without its submitter. Core.

A standby runs programs in one of two ways. If software was sent and it has a file view, runs see only what was sent.
Otherwise they work in copies of the folder, with the programs that its device has.
"""

from __future__ import annotations

from collections.abc import Sequence, Set
from typing import Final, NamedTuple

from meshwit.events import Progressed
from meshwit.model.delivery import DeliveryTerms, NamedProgram
from meshwit.workspace.paths import display_path

LONG_JOB_S: Final = 30.0
"""An attached script is sent ahead if it lasts longer. A shorter one is soon repeated, and would notice the cost."""


class SentSoftware(NamedTuple):
    """What the standbys have of a job's software.

    Attributes:
        has_named: they have the programs that it names, with their shared libraries.
        traced: the words of those that an ended run has used, whose other files they have too. None before such a run.
        unsent: says which named or used file did not fit; empty if all did.
    """

    has_named: bool = False
    traced: Set[bytes] | None = None
    unsent: str = ""


class Obstacle(NamedTuple):
    """Why a job still needs its submitter. If it `is_temporary`, a run that ends there can remove it."""

    reason: str = ""
    is_temporary: bool = False


def is_long(elapsed_s: float, progress: Progressed | None) -> bool:
    """Whether a job is expected to last over `LONG_JOB_S`. The low estimate counts, since first items are slow."""
    expected_s = progress.at + (progress.remaining_low_s or 0.0) if progress else 0.0
    return max(elapsed_s, expected_s) > LONG_JOB_S


def can_send_untraced(programs: Sequence[NamedProgram]) -> bool:
    """Whether to send programs before a run has shown their files. Half an interpreter would hide the standby's own."""
    deciding = [program for program in programs if not program.is_system] or programs
    return all(program.is_standalone for program in deciding)


def find_obstacle(
    terms: DeliveryTerms, sent: SentSoftware, missing: Set[bytes], *, has_views: bool, has_platform: bool = True
) -> Obstacle:
    """Return why the standbys of a job could not finish it.

    Args:
        missing: the words of the programs that none of them has installed.
        has_views: they can all run software of the submitter.
        has_platform: one of them has its operating system and architecture.
    """
    if (reason := terms.obstacle or sent.unsent) or terms.programs is None:
        return Obstacle(reason)
    for program in terms.programs:
        if program.is_binary and program.is_in_folder and not has_platform:
            return Obstacle(f"`{display_path(program.word)}` is compiled for another system or architecture")
    unknown = [program for program in terms.programs if not program.is_standalone]
    if has_views and sent.has_named:
        if sent.traced is not None:
            unknown = [program for program in unknown if program.is_called and program.word not in sent.traced]
    elif missing:
        return Obstacle(f"`{display_path(min(missing))}` is not installed there", has_views)
    elif terms.names_outside:
        return Obstacle("it names files outside its folder", has_views)
    else:
        unknown = [program for program in unknown if not program.is_system]
    if not unknown:
        return Obstacle()
    if not unknown[0].file:
        return Obstacle("it computes the name of a program", has_views)
    name = display_path(unknown[0].word)
    if has_views and sent.traced is not None:
        return Obstacle(f"the command or a script that it runs names `{name}`, whose files no first run has used", True)
    return Obstacle(f"`{name}` may load files that have not been sent", has_views)
