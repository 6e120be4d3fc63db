"""Pickles of functions and classes that the receiver cannot import."""

import pickle

from meshwit.plugins.by_value import dumps_by_value


def test_constant_slices_are_pickled_and_equal_code_gives_equal_bytes():
    source = "lambda text: (text[:3], (lambda: text[1::2])(), text in {'a', 'b'})"
    first, second = (dumps_by_value(eval(source, {})) for _ in range(2))
    assert pickle.loads(first)("abcdef") == ("abc", "bdf", False)
    assert first == second
