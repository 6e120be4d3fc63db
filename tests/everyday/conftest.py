"""Two devices for the tests of a module. The second has only meshwit."""

import pytest

from tests.file_view.user_hosts import desk_of
from tests.gates import serve_gates


@pytest.fixture(scope="module")
def desk():
    with desk_of(2, "--slots", "2") as made:
        yield made


@pytest.fixture
def shell(desk, request, overrides):
    made = desk.shell(f"job{id(request)}")
    made.variables |= overrides
    return made


@pytest.fixture
def gates(desk):
    with serve_gates(desk.devices) as made:
        yield made
