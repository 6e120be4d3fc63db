"""Conditions on installed programs: `program.ffmpeg` and `program.ffmpeg >= 5`. Pure.

Devices cannot advertise all their programs. So a leader decides the other conditions of a requirement, and sends what
remains to the worker, which looks the programs up.
"""

from collections.abc import Callable, Container, Iterator, Mapping
from typing import Final

import msgspec

from meshwit.requirements.conditions import NOTHING, Compare, Every, Has, Not, Requirement, Some, all_of, any_of
from meshwit.requirements.parser import is_name
from meshwit.requirements.values import Number

PROGRAM: Final = "program."
"""Prefix of the capabilities that stand for programs."""
FINDS_PROGRAMS: Final = "programs"
"""Capability of a device that looks programs up on request."""
_OURS: Final = frozenset(
    {
        "os",
        "arch",
        "cpu",
        "memory",
        "gpu",
        "python",
        "hostname",
        "peer",
        "mine",
        "home",
        "sandbox",
        "runs_code",
        "blender",
        "file_view",
    }
)


def installed_requirement(word: str) -> str:
    """The requirement that a command is installed; empty if the word is a path, or cannot be written as a name."""
    return PROGRAM + word if len(word) <= 255 and is_name(PROGRAM + word) else ""


def conditions(requirement: Requirement) -> Iterator[Has | Compare]:
    """The leaves of a requirement."""
    match requirement:
        case Every(parts=parts) | Some(parts=parts):
            for part in parts:
                yield from conditions(part)
        case Not(part=part):
            yield from conditions(part)
        case Has() | Compare():
            yield requirement


def expand_program_names(
    requirement: Requirement, is_capability: Callable[[str], bool], *, may_be_either: bool = False
) -> Requirement:
    """Expand the short forms `ffmpeg` and `ffmpeg >= 5`, unless the name is a capability or follows `not`.

    With `may_be_either`, a capability of that name still counts, since unknown devices may have it.
    """
    match requirement:
        case Every(parts=parts) | Some(parts=parts):
            return type(requirement)(
                tuple(expand_program_names(part, is_capability, may_be_either=may_be_either) for part in parts)
            )
        case Has(name=name) | Compare(name=name, value=Number()):
            if "." not in name and name not in _OURS and not is_capability(name):
                program = msgspec.structs.replace(requirement, name=PROGRAM + name)
                return any_of([requirement, program]) if may_be_either else program
    return requirement


def undecided_conditions(
    requirement: Requirement, capabilities: Mapping[str, object], advertised: Container[Requirement] = ()
) -> Requirement | None:
    """The conditions that a device has to check itself; None if its capabilities rule it out.

    Args:
        advertised: conditions on programs that capabilities do answer: those that activities declare.
    """
    match requirement:
        case Every(parts=parts) | Some(parts=parts):
            left = [
                rest for part in parts if (rest := undecided_conditions(part, capabilities, advertised)) is not None
            ]
            if isinstance(requirement, Every):
                return all_of(left) if len(left) == len(parts) else None
            return NOTHING if NOTHING in left else any_of(left) if left else None
        case Not(part=part):
            rest = undecided_conditions(part, capabilities, advertised)
            return NOTHING if rest is None else None if rest == NOTHING else Not(rest)
        case Has(name=name) | Compare(name=name) if name.startswith(PROGRAM) and FINDS_PROGRAMS in capabilities:
            if requirement not in advertised and not requirement.met_by(capabilities):
                return requirement
    return NOTHING if requirement.met_by(capabilities) else None
