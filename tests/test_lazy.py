"""Modules that are imported on first use."""

import sys

import pytest

from meshwit.lazy import lazy_module


def test_a_missing_module_names_the_extra_that_brings_it(monkeypatch):
    monkeypatch.setitem(sys.modules, "av", None)
    with pytest.raises(ModuleNotFoundError, match=r"pip install 'meshwit\[media\]'"):
        lazy_module("av").open("film.mp4")
