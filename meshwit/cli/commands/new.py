"""`meshwit new controller NAME`: create a package with a controller that installs and passes its own test."""

from __future__ import annotations

import keyword
import re
import sys
from pathlib import Path
from typing import Annotated, NamedTuple

from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.client.device.new_controller import FILES
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.jobs.compiling import installed_registry
from meshwit.plugins import __all__ as sdk_names

app = CommandLine()

_NAME = re.compile(r"[A-Za-z][A-Za-z0-9]*(?:[-_][A-Za-z0-9]+)*")
_NAME_CHARS = 60


class Names(NamedTuple):
    """The names derived from one: `prime-numbers` is the class `PrimeNumbers` in `meshwit_prime_numbers`."""

    controller: str
    module: str
    distribution: str
    entry: str


@app.group()
def new() -> None:
    """Create a package of your own."""


@app.command()
def controller(
    name: Annotated[str, Argument(metavar="NAME", help="Name in scripts: Primes gives Primes.Count.")],
    folder: Annotated[Path, Option(metavar="FOLDER", help="Folder in which the package folder is created.")] = Path(),
) -> None:
    """Create a package with a controller; once installed, every script can use its activities."""
    names = controller_names(name)
    target = folder / names.distribution
    if target.exists():
        raise CommandError(f"{target} already exists", "choose another name, or another --folder")
    _check_free(names.controller)
    try:
        for path, text in FILES.items():
            file = target / filled(path, names)
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(filled(text, names), encoding="utf-8")
    except OSError as reason:
        raise CommandError(f"cannot write {reason.filename}: {reason.strerror}", code=ExitCode.FAILED) from None
    print(target)
    print(f"to test it, with pytest: pytest {target}", file=sys.stderr)
    print(f"next: meshwit install {target}", file=sys.stderr)


def controller_names(name: str) -> Names:
    """The names derived from this one. Raises CommandError if it cannot name a controller."""
    if not _NAME.fullmatch(name) or len(name) > _NAME_CHARS:
        raise CommandError(
            f"`{name}` cannot name a controller",
            f"letters, digits, - and _, {_NAME_CHARS} at most, the first a letter: PrimeNumbers",
        )
    words = re.findall(r"[A-Z]+(?![a-z])|[A-Z]?[a-z]+|\d+", name)
    camel = "".join(word[:1].upper() + word[1:] for word in words)
    if camel in sdk_names or keyword.iskeyword(camel):
        raise CommandError(f"`{camel}` cannot name a controller: the name is reserved", "choose another name")
    snake = "_".join(word.lower() for word in words)
    return Names(camel, f"meshwit_{snake}", f"meshwit-{snake.replace('_', '-')}", snake.replace("_", "-"))


def _check_free(name: str) -> None:
    """Raises CommandError if an installed activity has this name or prefix."""
    for activity in installed_registry().offer.activities:
        if activity.partition(".")[0].casefold() == name.casefold():
            raise CommandError(f"`{activity}` is already an activity: `{name}` would clash", "choose another name")


def filled(template: str, names: Names) -> str:
    """The template with `@controller@` and the other fields replaced."""
    for field, value in names._asdict().items():
        template = template.replace(f"@{field}@", value)
    return template
