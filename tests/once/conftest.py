"""Two devices and a counting server for the tests of a module."""

import itertools

import pytest

from tests.once.counting_server import serve_counts
from tests.once.jobs import fill_folder
from tests.programs.hosts import Shell, separate_hosts

_numbers = itertools.count(1)


@pytest.fixture(scope="module")
def hosts():
    with separate_hosts(2, "--slots", "2") as made:
        yield made


@pytest.fixture
def server(hosts):
    with serve_counts(hosts[1][0]) as made:
        yield made


@pytest.fixture
def make_shell(hosts, server):
    """Returns a shell in a new folder of the first device. Its tasks work in a `view` or in `copies`."""

    def make(files="view"):
        variables = {"MESHWIT_FILE_VIEW": "off"} if files == "copies" else {}
        return fill_folder(Shell(hosts[0] / f"job{next(_numbers)}", hosts[1][0], variables=variables), server)

    return make


@pytest.fixture(params=["view", "copies"])
def shell(request, make_shell):
    return make_shell(request.param)
