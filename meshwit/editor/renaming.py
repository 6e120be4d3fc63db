"""Rename a variable or job in a script."""

from __future__ import annotations

from collections import Counter

from meshwit.editor.script_names import ScriptNames
from meshwit.lang.check.checker import find_diagnostics
from meshwit.lang.check.scope import Variable
from meshwit.lang.syntax import tree
from meshwit.lang.syntax.parser import DEFAULT_LIMITS
from meshwit.lang.syntax.tokens import NAME, tokenize
from meshwit.lang.syntax.tree import Span


def renamed(names: ScriptNames, offset: int, name: str) -> list[Span]:
    """The spans to rename. Raises ValueError if the script's meaning would change."""
    found = names.at(offset)
    if found is None or not isinstance(found[1], Variable | tree.JobNode):
        raise ValueError("only variables and jobs of the script can be renamed")
    if tokenize(name, DEFAULT_LIMITS).kinds[:2] != [NAME, "end"]:
        raise ValueError(f"`{name}` is not a name: it has letters, digits and `_`, and starts with no digit")
    spans = names.uses(found[1])
    text = names.text
    for start, end in reversed(spans):
        text = f"{text[:start]}{name}{text[end:]}"
    before = Counter(fault.code for fault in find_diagnostics(names.text, names.offer))
    for fault in find_diagnostics(text, names.offer):
        if not before[fault.code]:
            raise ValueError(fault.message)
        before[fault.code] -= 1
    return spans
