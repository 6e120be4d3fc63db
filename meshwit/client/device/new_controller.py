"""Create a controller package from templates with the fields `@controller@`, `@module@`, `@distribution@` and
`@entry@`."""

import keyword
import re
from pathlib import Path
from typing import NamedTuple

from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.jobs.compiling import installed_registry
from meshwit.plugins import __all__ as sdk_names

_PYPROJECT = """\
[build-system]
requires = ["hatchling"]
build-backend = "hatchling.build"

[project]
name = "@distribution@"
version = "0.1.0"
description = "The controller @controller@ for meshwit"
readme = "README.md"
requires-python = ">=3.14"
dependencies = ["meshwit"]

[project.optional-dependencies]
test = ["pytest"]

# Makes the activities available to scripts on every device where the package is installed.
[project.entry-points."meshwit.controllers"]
@entry@ = "@module@:@controller@"

[tool.hatch.build.targets.wheel]
packages = ["@module@"]  # the folder with all of its modules and files

[tool.pytest.ini_options]
pythonpath = ["."]  # tests import the package beside them, not an installed copy
"""

_MODULE = (
    '"""The controller @controller@. Scripts can call its methods."""\n\nfrom math import isqrt\n\nfrom '
    "meshwit.plugins import Bool, Context, Controller, Int, ScriptRecord, String, activity, "
    'requires_program\n\n\nclass @controller@Count(ScriptRecord):\n    """How many primes a range has."""\n\n    '
    'start: Int\n    stop: Int\n    primes: Int\n\n\nclass @controller@(Controller):\n    """Prime numbers."""\n\n    '
    "@activity(inline=True)  # takes microseconds, also in a loop of a script\n    def IsPrime(self, number: Int) "
    '-> Bool:\n        """True if the number is prime."""\n        return number > 1 and all(number % divisor for '
    "divisor in range(2, isqrt(number) + 1))\n\n    @activity(work=lambda start, stop: max(0, stop - start) * "
    "isqrt(max(0, stop)))\n    def CountPrimes(self, context: Context, start: Int, stop: Int) -> "
    '@controller@Count:\n        """Number of primes from start to stop, without stop."""\n        if stop < '
    'start:\n            raise ValueError(f"stop is {stop}, which is before start, {start}")\n        primes = '
    "0\n        for number in range(start, stop):\n            primes += self.IsPrime(number)\n            "
    "context.progress((number - start) / (stop - start))\n        return @controller@Count(start, stop, "
    'primes)\n\n    @requires_program("factor")  # runs on devices that have this command\n    @activity\n    def '
    'Factors(self, context: Context, number: Int) -> String:\n        """The prime factors of a number: `12: 2 2 '
    '3`."""\n        return context.run(["factor", str(number)]).strip()\n'
)

_TEST = (
    '"""Runs scripts as a user would, with the code of this folder, whatever is installed."""\n\nimport '
    "shutil\n\nimport pytest\nfrom meshwit.testing import scripts_with\n\nfrom @module@ import @controller@, "
    "@controller@Count\n\nscripts = scripts_with(@controller@)\n\nSCRIPT = "
    '"""\nJob:Primes(IntCollection:starts)\n{\n    @controller@CountCollection:counts = Grid.ForEach(start in '
    'starts)\n        => @controller@.CountPrimes(start, start + 100);\n    Return(counts);\n}\n"""\n\n\ndef '
    "test_a_script_counts_primes(scripts):\n    outcome = scripts.run(SCRIPT, starts=[0, 100, 200])\n\n    assert "
    'outcome.state == "completed", outcome.error\n    assert [count.primes for count in outcome.returned[0]] == '
    '[25, 21, 16]\n\n\ndef test_values(scripts):\n    assert scripts.value("@controller@.IsPrime(97)") is True\n    '
    'assert scripts.value("@controller@.CountPrimes(0, 10)") == @controller@Count(0, 10, 4)\n\n\ndef '
    'test_a_wrong_argument_fails_with_its_reason(scripts):\n    with pytest.raises(AssertionError, match="is '
    'before start"):\n        scripts.value("@controller@.CountPrimes(10, 5)")\n\n\n@pytest.mark.skipif(not '
    'shutil.which("factor"), reason="needs the program factor")\ndef test_a_program_is_asked(scripts):\n    assert '
    'scripts.value("@controller@.Factors(12)") == "12: 2 2 3"\n'
)

_SCRIPT = """\
~ Counts primes on all devices that have the controller @controller@. ~
Job:Primes(IntCollection:starts = [0, 100000, 200000, 300000])
{
    @controller@CountCollection:counts = Grid.ForEach(start in starts)
        => @controller@.CountPrimes(start, start + 100000);
    ForEach(count in counts)
    {
        Trace(count.Primes + " primes from " + count.Start);
    }
}
"""

_README = """\
# @distribution@

A controller for meshwit: activities that `.wit` scripts can call.

```
pytest
meshwit install .
meshwit run example.wit
```

`meshwit install` puts it on this device and on all others that are yours. Type it again after a change, and when a
device that was off is back: jobs leave out devices with other code. It refuses while a job uses the package, unless you
add `--wait`. Raise the version in `pyproject.toml` before you pass a change on to other people.

The tests run the code of this folder, installed or not. After `pip install -e .`, so do the jobs of this device.

Methods marked `@activity` in `@module@/__init__.py` are the activities. More modules go into that folder:
`from @module@.NAME import ...`. The types come from the annotations
(`from meshwit.plugins import Int, Double, String, Blob, ...`), their documentation from the docstrings. An
exception in an activity fails the item, with its message.
"""

_NAME = re.compile(r"[A-Za-z][A-Za-z0-9]*(?:[-_][A-Za-z0-9]+)*")
_NAME_CHARS = 60
FILES = {
    "pyproject.toml": _PYPROJECT,
    "@module@/__init__.py": _MODULE,
    "tests/test_@module@.py": _TEST,
    "example.wit": _SCRIPT,
    "README.md": _README,
    ".gitignore": "__pycache__/\n*.egg-info/\ndist/\n.pytest_cache/\n",
}


def create_controller(name: str, folder: Path) -> Path:
    """Create a package in `folder`, and return its path. Raises CommandError."""
    names = controller_names(name)
    target = folder / names.distribution
    if target.exists():
        raise CommandError(f"{target} already exists", "choose another name, or another --out")
    _check_free(names.controller)
    try:
        for path, text in FILES.items():
            file = target / fill_template(path, names)
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(fill_template(text, names), encoding="utf-8")
    except OSError as reason:
        raise CommandError(f"cannot write {reason.filename}: {reason.strerror}", code=ExitCode.FAILED) from None
    return target


class Names(NamedTuple):
    """The names derived from one: `prime-numbers` is the class `PrimeNumbers` in `meshwit_prime_numbers`."""

    controller: str
    module: str
    distribution: str
    entry: str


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


def fill_template(template: str, names: Names) -> str:
    """The template with `@controller@` and the other fields replaced."""
    for field, value in names._asdict().items():
        template = template.replace(f"@{field}@", value)
    return template
