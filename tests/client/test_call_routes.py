"""The route of a Python call."""

import pytest

from meshwit.pycall.routing import CallPattern, PoolFeatures, choose_route


@pytest.mark.parametrize(
    ("pool", "retries", "by_name", "routes"),
    [
        (PoolFeatures(), 0, False, "DIRECT PICKLED GROUPED"),
        (PoolFeatures(), 1, False, "PICKLED PICKLED PICKLED"),
        (PoolFeatures(), 1, True, "BY_NAME BY_NAME BY_NAME"),
        (PoolFeatures(initializer=True), 0, True, "DIRECT PICKLED GROUPED"),
        (PoolFeatures(max_workers=True), 0, True, "DIRECT PICKLED GROUPED"),
        (PoolFeatures(max_tasks_per_child=True), 0, True, "PICKLED PICKLED PICKLED"),
    ],
)
def test_the_route_of_each_pattern(pool, retries, by_name, routes):
    chosen = [choose_route(each, pool, retries, lambda: by_name) for each in CallPattern]
    assert [each.name for each in chosen] == routes.split()
