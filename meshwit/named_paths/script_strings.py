"""Finds what a job of a script names. It reads the compiled form, so comments and escapes mean what they should."""

import glob
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final

from meshwit.lang import compiled_script as ir
from meshwit.lang.check.job_analysis import nodes_of
from meshwit.named_paths.classifier import PATH_CHARS_MAX, PathClassifier
from meshwit.named_paths.command_needs import CommandNeeds

_FIELD: Final = re.compile(r"(?<!\$)\{[^{}]*\}")
"""A replacement string of a command, or a list of alternatives. Any name can take its place."""
_IN_FIELD: Final = "%d"
"""The same for `CommandNeeds`, which takes this for a wildcard even between quotes."""


def list_strings(script: ir.CompiledScript, job: str, arguments: Sequence[Any]) -> list[str]:
    """Return the strings in a job, in the jobs that it calls, and in its arguments. Long lists come last."""
    constants = [node.value for node in nodes_of(script, job) if isinstance(node, ir.Constant)]
    values = [*constants, *(parameter.default for parameter in script.jobs[job].parameters), *arguments]
    for value in values:
        if isinstance(value, list | tuple):
            values += value
        elif isinstance(value, dict):
            values += value.values()
    return list(dict.fromkeys(value for value in values if isinstance(value, str) and len(value) < PATH_CHARS_MAX))


def list_patterns(strings: Iterable[str], classifier: PathClassifier, *, has_commands: bool) -> Iterator[str]:
    """Yield a pattern for each path that these strings may name, as a whole or, with `has_commands`, as a command."""
    for string in strings:
        if not string.strip("./ "):
            continue
        if (named := classifier.classify(_FIELD.sub("*", string))) and named.path != "*":
            yield named.path
            yield from [glob.escape(string)] if named.is_plain and glob.has_magic(string) else []
        if has_commands:
            yield from list_command_patterns(string, classifier)


def list_command_patterns(string: str, classifier: PathClassifier) -> Iterator[str]:
    """Yield a pattern for each path that a string names as a command with replacement strings, or as the end of one."""
    command = ": " + _FIELD.sub(_IN_FIELD, string)
    needs = CommandNeeds(command, classifier.folder, classifier.variables, classifier=classifier)
    patterns = (pattern.replace(_IN_FIELD, "*") for pattern in needs.list_inputs())
    return (pattern for pattern in patterns if pattern != "*")  # that is an item, and any may be one
