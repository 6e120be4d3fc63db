"""Parsing the caller's sources while other code of the program parses too."""

import ast
import gc

from meshwit.pycall.pickling.main_source import parse_source


def test_a_parse_survives_collections_that_parse_too():
    """`ast.parse` alone fails here with the Python 3.11 of Debian 12."""
    thresholds = gc.get_threshold()
    gc.callbacks.append(parse_too := lambda *_: ast.parse("a"))
    gc.set_threshold(50)
    try:
        assert len(parse_source("x = [1, 2]\n" * 500).body) == 500
    finally:
        gc.callbacks.remove(parse_too)
        gc.set_threshold(*thresholds)
    assert gc.isenabled()
