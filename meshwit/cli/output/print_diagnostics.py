"""Prints diagnostics on the terminal."""

import sys

from meshwit.cli.output.terminal import wants_color
from meshwit.client.jobs.script_sources import ScriptSource
from meshwit.lang.diagnostic_output import render
from meshwit.lang.diagnostics import Diagnostic
from meshwit.lang.lines import LineIndex


def format_diagnostic(diagnostic: Diagnostic, source: ScriptSource, color: bool, index: LineIndex | None = None) -> str:
    """A diagnostic as text, its source line underlined."""
    return render(diagnostic, source.text, source.name, color, index=index)


def show(diagnostics: list[Diagnostic], source: ScriptSource) -> None:
    """Print diagnostics to stderr."""
    index = LineIndex(source.text)
    for diagnostic in diagnostics:
        print(format_diagnostic(diagnostic, source, wants_color(sys.stderr), index), end="\n\n", file=sys.stderr)
