"""The route of a Python call."""

import pytest

from meshwit.pycall.routing import CallPattern, PoolFeatures, choose_route


@pytest.mark.parametrize(
    ("pool", "retries", "by_name", "large", "routes"),
    [
        (PoolFeatures(), 0, False, False, "DIRECT PICKLED GROUPED"),
        (PoolFeatures(), 0, False, True, "DIRECT PICKLED PICKLED"),
        (PoolFeatures(), 1, False, False, "PICKLED PICKLED PICKLED"),
        (PoolFeatures(), 1, True, False, "BY_NAME BY_NAME BY_NAME"),
        (PoolFeatures(initializer=True), 0, True, False, "DIRECT PICKLED GROUPED"),
        (PoolFeatures(max_workers=True), 0, True, False, "DIRECT PICKLED GROUPED"),
        (PoolFeatures(max_tasks_per_child=True), 0, True, False, "PICKLED PICKLED PICKLED"),
    ],
)
def test_the_route_of_each_pattern(pool, retries, by_name, large, routes):
    chosen = [choose_route(each, pool, retries, lambda: by_name, has_large_code=large) for each in CallPattern]
    assert [each.name for each in chosen] == routes.split()
