"""Texts with numbers sort as people expect."""

import pytest

from meshwit.plugins.natural_order import key_for


@pytest.mark.parametrize(
    "texts",
    [
        ["-10.5 °C", "-1.5 °C", "2.0 °C"],
        ["1.25 mm", "1.5 mm", "n/a"],
        ["-3,5 %", "5%", "10.10%"],
        ["1.9 final", "1.10 final"],
        ["1.5 km", "1.25 m"],
    ],
)
def test_amounts_of_one_unit_sort_by_their_value_and_others_by_their_parts(texts):
    backwards = texts[::-1]
    assert sorted(backwards, key=key_for(texts)) == texts
