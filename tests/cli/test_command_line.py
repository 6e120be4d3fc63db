"""Headings in the help."""

import re

import click
import pytest

from meshwit.cli.app import COMMANDS, load


@pytest.mark.parametrize("name", COMMANDS)
def test_help_lists_each_option_once_in_a_short_section(name):
    command = load(name)
    sections = command.get_help(click.Context(command)).split("\n\n")
    rows = [re.findall(r"^  (-.*?)(?:  |$)", section, re.MULTILINE) for section in sections if section[0] != " "]
    assert max(map(len, rows)) <= 12
    words = [word for section in rows for row in section for word in re.split("[ ,]", row)]
    for option in command.params:
        if isinstance(option, click.Option) and not option.hidden:
            assert words.count(option.opts[0]) == 1
