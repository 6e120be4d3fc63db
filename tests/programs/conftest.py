"""Shells for tests of `meshwit each`."""

import os
import shutil
import tempfile
from pathlib import Path

import pytest

from tests.mesh.devices import label_devices
from tests.netlab import require_netlab
from tests.programs.hosts import Shell, own_devices


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    require_netlab()
    with own_devices(2, tmp_path_factory.mktemp("pair"), "--slots", "2", prepare=label_devices) as made:
        yield made


@pytest.fixture
def alone(tmp_path, overrides):
    if os.name != "posix" or not shutil.which("bash"):
        pytest.skip("needs bash")
    return Shell(tmp_path / "work", variables=overrides)


@pytest.fixture
def elsewhere(pair, overrides):
    """Every run is on the other host."""
    return Shell(Path(tempfile.mkdtemp(dir=pair[1].hidden)), pair[0], "meshwit each --requires 'not home'", overrides)
