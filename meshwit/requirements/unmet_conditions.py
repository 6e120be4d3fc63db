"""Describe unmet requirements: "lacks gpu", "has memory 4 GiB, 8 GiB are required".

These messages follow a device name. `Requirement.lacks` describes "this device" instead.
"""

from collections.abc import Mapping
from typing import Final

from meshwit.requirements.expressions import Compare, Every, Has, Not, Requirement, Size, Some, Text, Truth, described
from meshwit.requirements.installed_programs import PROGRAM, undecided_conditions

_LEAST: Final = {">=": "", ">": "more than ", "<=": "at most ", "<": "less than ", "==": "", "!=": "anything but "}
_RELATIONS: Final = {"home": "the device that leads the job", "mine": "one of the owner's devices"}


def unmet_conditions(requirement: Requirement, capabilities: Mapping[str, object]) -> list[str]:
    """The unmet conditions of a device with these capabilities; empty if and only if it meets the requirement."""
    return [] if requirement.met_by(capabilities) else _list_missing(requirement, capabilities)


def _list_missing(requirement: Requirement, capabilities: Mapping[str, object]) -> list[str]:
    match requirement:
        case Every(parts=parts):
            # Conditions that the device was never asked about are no reason, unless there is no other.
            failed = [part for part in parts if undecided_conditions(part, capabilities) is None] or parts
            return [words for part in failed for words in unmet_conditions(part, capabilities)]
        case Some(parts=parts):
            return [" or else ".join(" and ".join(_list_missing(part, capabilities)) for part in parts)]
        case Has(name=name) if name in _RELATIONS:
            return [f"is not {_RELATIONS[name]}"]
        case Not(part=Has(name=name)) if name in _RELATIONS:
            return [f"is {_RELATIONS[name]}, which `{requirement}` excludes"]
        case Has(name=name):
            return [f"lacks {_describe_name(name)}"]
        case Compare(name=name, symbol=symbol, value=value):
            wanted = f"{_LEAST[symbol]}{value} {_is_or_are(requirement)} required"
            given, noun = capabilities.get(name), _describe_name(name)
            return [f"lacks {noun}, {wanted}" if given is None else f"has {noun} {described(given, value)}, {wanted}"]
        case Not(part=Has(name=name)):
            return [f"has {_describe_name(name)}, which `{requirement}` excludes"]
        case Not(part=Compare(name=name, value=value)):
            return [
                f"has {_describe_name(name)} {described(capabilities.get(name), value)}, which `{requirement}` excludes"
            ]
        case _:
            return [f"does not meet {requirement}"]


def _describe_name(name: str) -> str:
    return f"the program {name.removeprefix(PROGRAM)}" if name.startswith(PROGRAM) else name


def _is_or_are(comparison: Compare) -> str:
    """The verb after a value: `8 GiB are`, `8 are`, but `3.11 is`, `'berlin' is`."""
    match comparison.value:
        case Text() | Truth():
            return "is"
        case Size():
            return "are"
    return "are" if str(comparison.value).isdigit() and str(comparison.value) != "1" else "is"
