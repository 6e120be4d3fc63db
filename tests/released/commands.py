"""The command line, activities and types that meshwit offers, a line each, and what a later version no longer takes.

As a script it prints the lines of the installed meshwit. The commands are read from the parser, not from the help,
whose layout depends on the libraries; exit codes are those that the help documents.
"""

import re
import sys
from collections.abc import Iterator
from importlib.metadata import entry_points
from typing import Any, Final
from unittest.mock import patch

import click

from meshwit.plugins.discovery import installed

ARGUMENTS_MAX: Final = 3
"""An argument that takes any number of values is listed with so many."""
EXIT_CODES: Final = re.compile(r"Exit codes:(.*?)(?:\n\s*\n|$)", re.DOTALL)
EXIT_CODE: Final = re.compile(r"(?:^|,)\s*(\d{1,3})\s", re.MULTILINE)
CHOICE: Final = re.compile(r"[\w-]+(?=\|)|(?<=\|)[\w-]+")
"""Values that an option takes, from how the help shows them: `a|b|c`."""
ACTIVITY: Final = re.compile(r"activity (?P<name>\S+)\((?P<parameters>.*)\)(?P<returns>.*)")


# --- commands --------------------------------------------------------------------------------------------------------


def command_line() -> Iterator[str]:
    """Lines of all commands, from the entry point `meshwit` down."""
    (script,) = entry_points(group="console_scripts", name="meshwit")
    groups: list[Any] = []
    with patch.object(click.Group, "__call__", lambda group, **_: groups.append(group)):
        script.load()()
    yield from described("meshwit", groups[0])


def described(path: str, command: Any, above: Any = None) -> Iterator[str]:
    """Lines of a command, its options, how many arguments it takes, its exit codes, and the commands below it."""
    yield path
    with command.make_context(path, [], parent=above, resilient_parsing=True) as context:
        parameters = command.get_params(context)
        choices = {
            parameter.name: CHOICE.findall(shown[0])
            for parameter in parameters
            if (shown := parameter.get_help_record(context))
        }
        names = command.list_commands(context) if isinstance(command, click.Group) else ()
        below = {name: command.get_command(context, name) for name in names}
    options = [each for each in parameters if each.param_type_name == "option" and not each.hidden]
    for option in options:
        value = "" if option.is_flag or option.count else " VALUE"
        for spelling in (*option.opts, *option.secondary_opts):
            yield f"{path} {spelling}{value}"
            yield from (f"{path} {spelling} {choice}" for choice in choices.get(option.name, ()))
    if not any(option.required for option in options):
        yield f"{path} without options"
    if command.context_settings.get("ignore_unknown_options"):
        yield f"{path} --ANY-OTHER VALUE"
    arguments = [each for each in parameters if each.param_type_name == "argument"]
    most = sum(each.nargs if each.nargs > 0 else ARGUMENTS_MAX for each in arguments)
    for count in range(sum(each.required for each in arguments), most + 1):
        yield " ".join([path, *["ARGUMENT"] * count]) if count else f"{path} without arguments"
    for text in (command.help, command.epilog):
        if documented := EXIT_CODES.search(text or ""):
            yield from (f"{path} exits with {code}" for code in EXIT_CODE.findall(documented[1]))
    for name, subcommand in below.items():
        yield from described(f"{path} {name}", subcommand, context)


# --- language --------------------------------------------------------------------------------------------------------


def language() -> Iterator[str]:
    """Lines of all types with their members, and of all activities in each form; `[…]` may be left out."""
    offer = installed().offer
    for name, kind in offer.types.items():
        yield f"type {name}"
        yield from (f"type {name}.{member}: {value.type}" for member, value in kind.members.items())
    for name, activity in offer.activities.items():
        for form in activity.forms:
            parameters = "; ".join(
                f"[{parameter.type} {parameter.name}]"
                if parameter.optional or parameter.rest
                else f"{parameter.type} {parameter.name}"
                for parameter in form.parameters
            )
            yield f"activity {name}({parameters}) {form.shape.value} -> {form.returns}"


def surface() -> str:
    """All lines."""
    return "\n".join(sorted({*command_line(), *language()}))


# --- compatibility ---------------------------------------------------------------------------------------------------


def losses(released: str, offered: str) -> list[str]:
    """Lines that are gone; an activity may have more parameters by now, if those can be left out."""
    now = set(offered.splitlines())
    forms = [found.groupdict() for line in now if (found := ACTIVITY.fullmatch(line))]
    return [
        f"{line} is gone"
        for line in released.splitlines()
        if line not in now
        and not ((old := ACTIVITY.fullmatch(line)) and any(extends(new, old.groupdict()) for new in forms))
    ]


def extends(new: dict[str, str], old: dict[str, str]) -> bool:
    """True if one form of an activity takes each call that the other took."""
    before, now = (each["parameters"].split("; ") if each["parameters"] else [] for each in (old, new))
    return (
        (new["name"], new["returns"]) == (old["name"], old["returns"])
        and len(now) >= len(before)
        and all(each in (was, f"[{was}]") for each, was in zip(now, before, strict=False))
        and all(each[0] == "[" for each in now[len(before) :])
    )


if __name__ == "__main__":
    sys.argv = ["meshwit"]
    print(surface())
