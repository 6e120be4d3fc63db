"""Decides when a job is worth sending ahead, and whether it can then end without its submitter. Core.

A standby runs programs in one of two ways. If software was sent and it has a file view, runs see only what was sent.
Otherwise they work in copies of the folder, with the programs that its device has.
"""

from collections.abc import Sequence, Set
from typing import Final, NamedTuple

from meshwit.events import Progressed
from meshwit.model.delivery import DeliveryTerms, NamedProgram
from meshwit.model.display_text import list_some
from meshwit.workspace.paths import display_path

LONG_JOB_S: Final = 30.0
"""An attached script is sent ahead if it lasts longer. A shorter one is soon repeated, and would notice the cost."""


class SentSoftware(NamedTuple):
    """What the standbys have of a job's software. Programs are given by their words.

    Attributes:
        has_named: they have the programs that it names, with their shared libraries.
        traced: those that an ended run has used, whose other files they have too. None before such a run.
        unsent: says which named or used file did not fit; empty if all did.
        whole: the Pythons that need no run, since they have the library and every package that is known to be needed.
        packaged: the programs whose packages they have.
        left_out: completes "an item that needs ..." if they lack some packages.
        is_pending: more is about to be sent.
    """

    has_named: bool = False
    traced: Set[bytes] | None = None
    unsent: str = ""
    whole: Set[bytes] = frozenset()
    packaged: Set[bytes] = frozenset()
    left_out: str = ""
    is_pending: bool = False


class Obstacle(NamedTuple):
    """Why a job still needs its submitter; without a `reason`, it does not.

    Attributes:
        is_temporary: the reason can go away while the job runs.
        caveat: completes "an item that needs ..." if a job without a reason is known to lack something.
    """

    reason: str = ""
    is_temporary: bool = False
    caveat: str = ""


SENDING: Final = Obstacle("its software is still being sent", is_temporary=True)
UNCONFIRMED: Final = Obstacle("no other device has confirmed that it would continue it", is_temporary=True)


def describe_protection(standbys: str, device: str, caveat: str) -> str:
    """Return the promise that a job can end without its submitter."""
    promise = f"the job is stored on {standbys} too, so {device} may be switched off"
    return f"{promise}; an item waits for it if it needs {caveat}" if caveat else promise


def is_long(elapsed_s: float, progress: Progressed | None) -> bool:
    """Whether a job is expected to last over `LONG_JOB_S`. The low estimate counts, since first items are slow."""
    expected_s = progress.at + (progress.remaining_low_s or 0.0) if progress else 0.0
    return max(elapsed_s, expected_s) > LONG_JOB_S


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
        return Obstacle(reason, caveat=terms.left_out)
    for program in terms.programs:
        if program.is_binary and program.is_in_folder and not has_platform:
            return Obstacle(f"`{display_path(program.word)}` is compiled for another system or architecture")
    if has_views and sent.is_pending:
        return SENDING
    if not (has_views and sent.has_named):
        obstacle = _find_obstacle_of_copies(terms, terms.programs, missing)
        return obstacle._replace(is_temporary=has_views) if obstacle.reason else obstacle
    unknown = [program for program in terms.programs if not (program.is_standalone or program.word in sent.whole)]
    if sent.traced is None:
        if unknown:
            return Obstacle(_describe_unknown(unknown[0]), is_temporary=True)
        unforeseen = "a file outside the job's folder that nothing names" if sent.whole else ""
    else:
        covered = sent.packaged & sent.traced
        partial = [f"`{display_path(each.word)}`" for each in unknown if each.is_called and each.word not in covered]
        unforeseen = f"files of {list_some(partial)} that no run has used yet" if partial else ""
    return Obstacle(caveat=", or ".join(filter(None, (sent.left_out, unforeseen))))


def _find_obstacle_of_copies(terms: DeliveryTerms, programs: Sequence[NamedProgram], missing: Set[bytes]) -> Obstacle:
    if missing:
        return Obstacle(f"`{display_path(min(missing))}` is not installed there")
    if terms.names_outside:
        return Obstacle("it names files outside its folder")
    if unknown := [program for program in programs if not (program.is_standalone or program.is_system)]:
        return Obstacle(_describe_unknown(unknown[0]))
    return Obstacle(f"its Python imports {list_some(terms.modules)}, which may not be there" if terms.modules else "")


def _describe_unknown(program: NamedProgram) -> str:
    if not program.file:
        return "it computes the name of a program"
    return f"`{display_path(program.word)}` may load files that have not been sent"
