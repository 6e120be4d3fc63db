"""Two devices for the tests of a module."""

import pytest

from tests.file_view.user_hosts import desk_of
from tests.gates import serve_gates


@pytest.fixture(scope="module")
def desk():
    with desk_of(2, "--slots", "2") as made:
        yield made


@pytest.fixture
def away(desk, request):
    """A shell on the caller's device, whose runs are all on the other one."""
    return desk.shell(f"job{id(request)}", "meshwit each --requires 'not home'")


@pytest.fixture
def both(desk, request, overrides):
    shell = desk.shell(f"job{id(request)}")
    shell.variables |= overrides
    return shell


@pytest.fixture
def gates(desk):
    with serve_gates(desk.devices) as made:
        yield made
