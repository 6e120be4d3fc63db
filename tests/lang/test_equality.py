"""Equality of nested values, in limited time."""

import pytest

from meshwit.lang.equality import values_equal


def doubled(item: object, times: int) -> list[object]:
    value = [item]
    for _ in range(times):
        value = [value, value]
    return value


@pytest.mark.parametrize(
    ("left", "right", "expected"),
    [
        ([1, [2, "a"]], [1, [2, "a"]], True),
        ([1, [2, "a"]], [1, [2, "b"]], False),
        ([1, [2]], [1, [2, 3]], False),
        ([(1, 2)], [[1, 2]], False),
        ([1, (2.0, None)], [1, (2, None)], True),
        ([[], []], [[], ()], False),
        (None, [], False),
    ],
)
def test_deep_equality(left: object, right: object, expected: bool) -> None:
    assert values_equal(left, right) is expected


def test_shared_values_are_compared_once() -> None:
    assert values_equal(doubled(1, 60), doubled(1, 60))
    assert not values_equal(doubled(1, 60), doubled(2, 60))


def test_unbounded_nesting_is_refused() -> None:
    left: list[object] = [[]]
    right: list[object] = [[]]
    for _ in range(10_000):
        left, right = [left], [right]

    with pytest.raises(ValueError, match="nested too deeply to compare: at most 100"):
        values_equal(left, right)
