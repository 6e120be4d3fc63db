"""The files of a new controller package, as templates with the fields `@controller@`, `@module@`, `@distribution@` and
`@entry@`."""

from __future__ import annotations

_PYPROJECT = """\
[build-system]
requires = ["hatchling"]
build-backend = "hatchling.build"

[project]
name = "@distribution@"
version = "0.1.0"
description = "The controller @controller@ for meshwit"
readme = "README.md"
requires-python = ">=3.11"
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

`meshwit install` puts it on this device and on all others that are yours; type it again after a change. The tests run
the code of this folder, installed or not.

Methods marked `@activity` in `@module@/__init__.py` are the activities. More modules go into that folder:
`from @module@.NAME import ...`. The types come from the annotations
(`from meshwit.plugins import Int, Double, String, Blob, ...`), their documentation from the docstrings. An
exception in an activity fails the item, with its message.
"""

FILES = {
    "pyproject.toml": _PYPROJECT,
    "@module@/__init__.py": _MODULE,
    "tests/test_@module@.py": _TEST,
    "example.wit": _SCRIPT,
    "README.md": _README,
    ".gitignore": "__pycache__/\n*.egg-info/\ndist/\n.pytest_cache/\n",
}
