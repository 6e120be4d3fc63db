"""Generates a page for each command from the same code that prints its `--help`."""

import re
import textwrap
from collections.abc import Iterable

import click

from meshwit.cli.app import COMMANDS, load, meshwit


class MarkdownFormatter(click.HelpFormatter):
    """Writes a command's help as Markdown, with its sections as headings below the given level."""

    def __init__(self, level: int) -> None:
        super().__init__()
        self._level = level

    def write_usage(self, prog: str, args: str = "", prefix: str | None = None) -> None:
        self.write(f"{'#' * self._level} {prog}\n\n```text\n{prog} {args}\n```\n\n")

    def write_heading(self, heading: str) -> None:
        self.write(f"{'#' * (self._level + 1)} {heading}\n\n")

    def write_text(self, text: str) -> None:
        for paragraph in text.split("\n\n"):
            # In click, a line with a backspace marks a paragraph whose layout must be kept.
            _, marker, lines = paragraph.partition("\b\n")
            if marker:
                self.write(f"```text\n{textwrap.dedent(lines)}\n```\n\n")
            else:
                self.write(f"{_escape(paragraph)}\n\n")

    def write_dl(self, rows: Iterable[tuple[str, str]], col_max: int = 30, col_spacing: int = 2) -> None:
        for term, description in rows:
            # The search splits words at hyphens, but it matches the main entries of the index as a whole.
            for option in re.findall(r"--[\w-]+", term):
                self.write(f"```{{index}} ! {option}\n```\n\n")
            self.write(f"`{term}`\n: {_escape(description)}\n\n")


def describe_commands() -> dict[str, str]:
    """Return the page of each command by its file name, in alphabetical order."""
    root = click.Context(meshwit, info_name="meshwit", **meshwit.context_settings)
    return {f"{name}.md": _describe(load(name), name, root, level=1) for name in sorted(COMMANDS)}


def _describe(command: click.Command, name: str, parent: click.Context, level: int) -> str:
    context = click.Context(command, parent, name, **command.context_settings)
    formatter = MarkdownFormatter(level)
    formatter.width = 1000  # Click shortens the summaries of subcommands to fit the width.
    command.format_help(context, formatter)
    if isinstance(command, click.Group):
        for child_name, child in command.commands.items():
            if not child.hidden:
                formatter.write(_describe(child, child_name, context, level + 1))
    return formatter.getvalue()


def _escape(help_string: str) -> str:
    """Join the lines, and escape all markup except code in backticks."""
    line = " ".join(help_string.split())
    return re.sub(r"(`[^`]*`)|[\\*_<>\[\]{}&#]", lambda match: match[1] or f"\\{match[0]}", line)
