"""Decides whether the tasks of a job are offered a file view, and finds the devices that need copies all the same."""

import glob
import os
import shutil
import sys
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from meshwit.bench.capabilities import find_arch
from meshwit.peer.control.views import PeerView
from meshwit.requirements.conditions import Every, Has
from meshwit.requirements.expressions import parse_requirement
from meshwit.requirements.installed_programs import PROGRAM, conditions, expand_program_names, undecided_conditions
from meshwit.system import SYSTEM
from meshwit.workspace.file_view.availability import FILE_VIEW, OBSTACLE, TURNED_OFF, CallerView, ViewTerms, is_wanted
from meshwit.workspace.file_view.view_or_copy import explain_copying

if TYPE_CHECKING:
    from meshwit.environments.descriptions import CallerPython


def choose_terms(requires: str, members: Sequence[PeerView], program: str = "") -> ViewTerms | None:
    """The terms for a job; None if it uses copies. Without `members`, it has no peer.

    A job that is about the programs of its workers, by its requirement or because the caller lacks one, uses theirs.

    Raises:
        ValueError: the requirement is invalid, or demands a view that cannot be offered.
    """
    known = {name for member in members for name in member.capabilities}
    requirement = expand_program_names(parse_requirement(requires), known.__contains__)
    names = {condition.name for condition in conditions(requirement)}
    parts = requirement.parts if isinstance(requirement, Every) else [requirement]
    is_required = any(isinstance(part, Has) and part.name == FILE_VIEW for part in parts)
    own = next((member.capabilities for member in members if member.me), {})
    if SYSTEM.name != "linux":
        obstacle = "this device does not run Linux"
    elif not is_wanted(os.environ) or own.get(OBSTACLE) == TURNED_OFF:
        obstacle = TURNED_OFF
    elif program and not shutil.which(program):
        obstacle = f"{program} is not installed here"
    elif not is_required and any(name.startswith(PROGRAM) for name in names):
        return None
    else:
        return ViewTerms(find_arch(), is_required)
    if is_required:
        raise ValueError(f"the job requires a file view, but {obstacle}")
    return None


def offer_python(
    requires: str, members: Sequence[PeerView], python: CallerPython, *, uses_gpu: bool
) -> CallerView | None:
    """The view for Python calls; None if they need another Python or other packages than the caller's."""
    if (terms := choose_terms(requires, members)) is None:
        return None
    names = {condition.name.partition(".")[0] for condition in conditions(parse_requirement(requires))}
    has_cpu_builds = (uses_gpu or "gpu" in names) and any(
        glob.glob("*+cpu*.dist-info", root_dir=folder) for folder in python.folders
    )
    is_declared = python.declared.requirements or python.declared.requires_python
    if (has_cpu_builds or is_declared or "python" in names) and not terms.is_required:
        return None
    user, group = SYSTEM.owner_ids()
    return CallerView(terms, os.getcwdb(), python=sys.executable, user=user, group=group)


def list_eligible(requires: str, members: Sequence[PeerView]) -> list[PeerView]:
    """Return the devices that are online and may meet a requirement."""
    known = {name for member in members for name in member.capabilities}
    requirement = expand_program_names(parse_requirement(requires), known.__contains__)
    eligible = []
    for member in members:
        relation = {"home": member.me, "mine": member.own or member.me, "runs_code": True}
        offered: Mapping[str, object] = {**member.capabilities, **relation}
        if member.state in ("alive", "suspect") and undecided_conditions(requirement, offered) is not None:
            eligible.append(member)
    return eligible


def list_copying(requires: str, members: Sequence[PeerView], arch: str) -> dict[str, str]:
    """The other devices that may run a job but not in a view, each with the reason."""
    reasons = {
        member.name: explain_copying(member.capabilities, arch) if member.own else "it is not yours"
        for member in list_eligible(requires, members)
        if not member.me
    }
    return {name: reason for name, reason in reasons.items() if reason}
