"""Answers of one core to messages and events; `dialogues/` has one file for each situation."""

from pathlib import Path

import pytest

from .dialogue import perform

DIALOGUES = sorted((Path(__file__).parent / "dialogues").glob("*.txt"))


def test_dialogues_exist():
    assert len(DIALOGUES) > 12


@pytest.mark.parametrize("path", DIALOGUES, ids=lambda path: path.stem)
def test_dialogue(path):
    perform(path)
