"""Modules that are imported on first use."""

import sys

import pytest

from meshwit.lazy import lazy_module, lazy_object


def test_a_missing_module_names_the_extra_that_brings_it(monkeypatch):
    monkeypatch.setitem(sys.modules, "av", None)
    with pytest.raises(ModuleNotFoundError, match='pip install "pillow'):
        lazy_module("av").open("film.mp4")


def test_an_object_is_made_when_it_is_first_used():
    made = []
    text = lazy_object(lambda: made.append(1) or "a")
    assert not made
    assert (text.upper(), text.upper(), made) == ("A", "A", [1])
